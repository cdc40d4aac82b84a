//! The data centre and rack of a development cluster's node, and the choice of nodes by them.

use super::{ClusterError, Member};
use std::collections::{BTreeMap, BTreeSet};

/// The settings `node.dc` and `node.rack` with which a node is started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    pub dc: String,
    pub rack: String,
}

/// The members in this data centre and this rack; `None` matches all. Fails if there is no such member.
pub fn members_in<'a>(
    members: &'a [Member],
    dc: Option<&str>,
    rack: Option<&str>,
) -> Result<Vec<&'a Member>, ClusterError> {
    let matches = |place: &Place| dc.is_none_or(|dc| dc == place.dc) && rack.is_none_or(|rack| rack == place.rack);
    let found = Vec::from_iter(members.iter().filter(|member| matches(&member.place)));
    if found.is_empty() {
        let asked = [rack.map(|rack| format!("rack {rack:?}")), dc.map(|dc| format!("data centre {dc:?}"))];
        let have = BTreeSet::from_iter(members.iter().map(|it| format!("{} in {}", it.place.rack, it.place.dc)));
        return Err(ClusterError::NoSuchPlace {
            asked: Vec::from_iter(asked.into_iter().flatten()).join(" of "),
            have: Vec::from_iter(have),
        });
    }
    Ok(found)
}

/// A sentence for each data centre whose members stand in fewer than `racks` racks.
pub fn empty_racks<'a>(members: impl Iterator<Item = &'a Member>, racks: u32) -> Vec<String> {
    let mut used = BTreeMap::<&str, BTreeSet<&str>>::new();
    for Member { place, .. } in members {
        used.entry(&place.dc).or_default().insert(&place.rack);
    }
    let short = used.iter().map(|(dc, used)| (dc, used.len())).filter(|(_, used)| *used < racks as usize);
    short.map(|(dc, used)| format!("{dc} has nodes in only {used} of its {racks} racks until more are added")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{ClusterOptions, plan::Plan};

    fn options(nodes: u32, dcs: Option<u32>, racks: Option<u32>) -> ClusterOptions {
        ClusterOptions { nodes: Some(nodes), dcs, racks, ..ClusterOptions::default() }
    }

    fn chosen(plan: &Plan, dc: Option<&str>, rack: Option<&str>) -> String {
        match members_in(&plan.members("/c".as_ref()).unwrap(), dc, rack) {
            Ok(found) => Vec::from_iter(found.iter().map(|member| member.name.as_str())).join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn each_data_centre_fills_its_racks_in_turn_also_with_added_nodes() {
        let first = Plan::merge(None, &options(3, Some(2), Some(2))).unwrap();
        assert_eq!(
            chosen(&first, Some("dc2"), Some("r2")),
            r#"there is no node in rack "r2" of data centre "dc2": this cluster has r1 in dc1; r1 in dc2; r2 in dc1"#
        );
        let stored = Plan::from_text("cluster.toml", &first.to_text().unwrap()).unwrap();
        let grown = Plan::merge(Some(stored), &options(8, None, None)).unwrap();
        assert_eq!(chosen(&grown, Some("dc2"), Some("r2")), "n4 n8");
        assert_eq!(chosen(&grown, None, Some("r1")), "n1 n2 n5 n6");
        assert_eq!(chosen(&grown, Some("dc1"), None), "n1 n3 n5 n7");
    }

    #[test]
    fn a_place_from_a_setting_can_be_chosen_and_racks_cannot_change() {
        let set = vec!["node.dc=east".into(), "node.rack=a".into()];
        let plan = Plan::merge(None, &ClusterOptions { set: set.clone(), ..options(2, Some(2), None) }).unwrap();
        assert_eq!(chosen(&plan, Some("east"), Some("a")), "n1 n2");
        let overridden = Plan::merge(None, &ClusterOptions { set, ..options(2, None, Some(2)) });
        assert!(matches!(overridden, Err(ClusterError::Reserved { .. })));
        assert!(matches!(Plan::merge(Some(plan), &options(2, None, Some(2))), Err(ClusterError::OtherRacks { .. })));
        assert!(matches!(Plan::merge(None, &options(2, None, Some(0))), Err(ClusterError::Racks { .. })));
    }

    #[test]
    fn empty_racks_get_a_note_and_refused_ones_a_reason() {
        let notes = |nodes, dcs, racks| {
            let plan = Plan::merge(None, &options(nodes, Some(dcs), Some(racks))).unwrap();
            empty_racks(plan.members("/c".as_ref()).unwrap().iter(), racks)
        };
        assert_eq!(notes(2, 1, 5), ["dc1 has nodes in only 2 of its 5 racks until more are added"]);
        assert_eq!([notes(4, 2, 3).len(), notes(5, 2, 3).len(), notes(6, 2, 3).len()], [2, 1, 0]);
        assert!(ClusterError::OtherRacks { have: 2, asked: 3 }.why().contains("--racks"));
    }
}
