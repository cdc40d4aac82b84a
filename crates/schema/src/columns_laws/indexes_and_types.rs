//! Indexes and `ALTER TYPE` on nodes that seldom meet.

use super::*;
use crate::{IndexDefinition, IndexPart, TypeChange};
use std::collections::BTreeMap;

fn index_on(schema: &Schema, name: &str, column: &str) -> Option<TableChange> {
    let part = if column == "tags" { IndexPart::Values } else { IndexPart::Whole };
    let column = table(schema).column_to_index(&ident(column))?.0;
    Some(TableChange::CreateIndex(ident(name), IndexDefinition { column, part, class: None, options: BTreeMap::new() }))
}

fn with_field(schema: &Schema, name: &str) -> Result<TypeChange, ChangeError> {
    schema.claim_field(&kv(), &ident("address"), Field::new(ident(name), Type::TEXT)).map(TypeChange::Add)
}

fn retyped(schema: &Schema, change: &TypeChange, now: i64) -> Result<Schema, ChangeError> {
    schema.alter_type(&kv(), &ident("address"), change, at(now)).map(|delta| joined(schema.clone(), &delta))
}

/// The fields of the column `home`.
fn fields(schema: &Schema) -> Vec<String> {
    let table = table(schema);
    let (_, ty) = table.column_to_index(&ident("home")).unwrap();
    ty.user_types()[0].fields.iter().map(|field| field.name.as_str().to_owned()).collect()
}

proptest! {
    #[test]
    fn nodes_agree_on_indexes_and_fields_and_no_id_changes(steps in prop::collection::vec((0..3_usize, 0..6, 0..4_usize, 0..4_usize), 0..40)) {
        let (names, columns) = (["Zip", "a", "b", "c"], ["owner", "tags", "day", "home"]);
        let mut nodes = [shop(), shop(), shop()];
        // The arbiter's table: the first claim of each position.
        let mut claims: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        for (now, (node, kind, one, other)) in (20_i64..).zip(steps) {
            let own = &nodes[node];
            let next = match kind {
                0 => index_on(own, names[one], columns[other]).and_then(|change| altered(own, &change, now).ok()),
                1 => altered(own, &TableChange::DropIndex(ident(names[one])), now).ok(),
                2 => altered(own, &drop_of(columns[other % 2]), now).ok(),
                3 => retyped(own, &TypeChange::Rename(vec![(ident(names[one]), ident(names[other]))]), now).ok(),
                4 => with_field(own, names[one]).ok().map(|change| {
                    let TypeChange::Add(claim) = change else { unreachable!() };
                    let won = claims.entry(claim.key()).or_insert(claim.value().unwrap());
                    retyped(own, &TypeChange::Add(claim.with_value(&kv(), won).unwrap()), now).unwrap()
                }),
                _ => Some(joined(own.clone(), &nodes[one % 3])),
            };
            nodes[node] = next.unwrap_or_else(|| own.clone());
        }
        let [a, b, c] = &nodes;
        let all = joined(joined(a.clone(), b), c);
        prop_assert_eq!(&all, &joined(c.clone(), &joined(b.clone(), a)));
        prop_assert_eq!(&all, &joined(all.clone(), a));
        let stored = form::decode(&form::encode(&all).unwrap()).unwrap();
        prop_assert_eq!((&stored, stored.digest(), fields(&stored)), (&all, all.digest(), fields(&all)));
        let shown: std::collections::BTreeSet<String> = fields(&all).into_iter().collect();
        prop_assert_eq!(shown.len(), 1 + claims.len());
        let (first, last) = (table(&shop()), table(&all));
        prop_assert_eq!((first.id, first.column_to_index(&ident("home")).unwrap().0), (last.id, last.column_to_index(&ident("home")).unwrap().0));
        prop_assert!(last.indexes().all(|(_, definition)| last.index(definition).is_ok()));
    }
}

#[test]
fn an_indexed_column_is_dropped_only_by_a_node_that_lacks_the_index_and_takes_it_along() {
    let indexed = altered(&shop(), &index_on(&shop(), "i", "owner").unwrap(), 20).unwrap();
    assert!(matches!(altered(&indexed, &drop_of("owner"), 21), Err(ChangeError::Impossible { .. })));
    assert_ne!(indexed.digest(), shop().digest());
    let met = joined(indexed, &altered(&shop(), &drop_of("owner"), 21).unwrap());
    assert!(table(&met).indexes().next().is_none() && table(&met).index_secondaries().next().is_none());
}

#[test]
fn a_table_that_is_created_beside_an_alter_type_gets_the_new_field_outside_its_partition_key() {
    let mut bare = shop();
    bare.join(bare.drop_table(&kv(), &"orders".parse().unwrap()).unwrap());
    let with_table =
        created(&bare, &definition(&bare, &["k frozen<address>"], &[], &["home frozen<address>"])).unwrap();
    let with_field = retyped(&bare, &with_field(&bare, "city").unwrap(), 20).unwrap();
    let met = joined(with_table, &with_field);
    assert_eq!(fields(&met), ["Zip", "city"]);
    assert_eq!(table(&met).partition_key[0].ty.user_types()[0].fields.len(), 1);
}
