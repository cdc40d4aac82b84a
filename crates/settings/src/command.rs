//! The handle of the settings, and an operator's command from its check to the members' confirmations.

use crate::{
    Changes, InForce, SettingsError, Tuner,
    actor::{Record, SettingsActor, Shared, Store},
    form::{Exchange, Exchanged},
    limits,
};
use kula_actor::{ActorRef, Pending, Reply};
use kula_transport::TransportError;
use kula_types::NodeId;
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};

/// The keys of a command with their new values; None takes a change back.
pub type Edits = BTreeMap<String, Option<String>>;

#[derive(Clone)]
pub struct Settings {
    pub(crate) actor: ActorRef<SettingsActor>,
    pub(crate) shared: Shared,
}

/// The outcome of a command, with the names of the members that it was for.
#[derive(Debug, Default, Serialize)]
pub struct Spread {
    /// The keys and values as they were recorded.
    pub settings: Edits,
    /// Members on which the change is in force.
    pub confirmed: Vec<String>,
    /// Members among `confirmed` whose disk does not have the change yet.
    pub not_stored: Vec<String>,
    /// Members that are down or out of reach. They learn the change when they return.
    pub away: Vec<String>,
    /// Live members that gave no answer in time, so their state is unknown.
    pub unconfirmed: Vec<String>,
}

/// One member's answer to a command.
enum Confirmation {
    InForce { is_stored: bool },
    Away,
    Silent,
}

impl Settings {
    pub fn tuner(&self) -> &dyn Tuner {
        &*self.shared.parts.tuner
    }

    /// By key: the changes that hold on this node.
    pub fn in_force(&self) -> Arc<BTreeMap<String, InForce>> {
        self.shared.in_force.load()
    }

    /// Changes settings on the named members, or on all without a name. All edits are checked before any is made.
    pub async fn change(&self, edits: &[(String, Option<String>)], names: &[String]) -> Result<Spread, SettingsError> {
        let (edits, ring) = (self.checked(edits)?, self.shared.parts.ring.load());
        if ring.version == 0 {
            return Err(SettingsError::NoRing);
        }
        if let Some(name) = names.iter().find(|name| ring.nodes.iter().all(|node| node.name != **name)) {
            return Err(SettingsError::UnknownNode { node: name.clone() });
        }
        let named = ring.nodes.iter().filter(|node| names.contains(&node.name)).map(|node| node.id);
        let (nodes, members) = (Vec::from_iter(named), Vec::from_iter(ring.nodes.iter().map(|node| node.id)));
        let answers = self.spread(&edits, &nodes, &members).await?;
        let mut spread = Spread { settings: edits, ..Spread::default() };
        for node in ring.nodes.iter().filter(|node| nodes.is_empty() || nodes.contains(&node.id)) {
            spread.note(&node.name, answers.get(&node.id).unwrap_or(&Confirmation::Away));
        }
        Ok(spread)
    }

    /// Whether `change` would take this edit.
    pub fn takes(&self, key: &str, value: Option<&str>) -> bool {
        self.checked(&[(key.into(), value.map(Into::into))]).is_ok()
    }

    fn checked(&self, edits: &[(String, Option<String>)]) -> Result<Edits, SettingsError> {
        let refused = |why: String| SettingsError::Refused { why, next: "kula config set --help".into() };
        let value_max = limits::VALUE_BYTES_MAX;
        let mut checked = Edits::new();
        for (key, value) in edits {
            if key.len() > limits::TEXT_BYTES_MAX {
                return Err(refused(format!("a key has at most {} bytes", limits::TEXT_BYTES_MAX)));
            }
            if value.as_ref().is_some_and(|value| value.len() > value_max) {
                return Err(refused(format!("a value has at most {value_max} bytes")));
            }
            if value.as_ref().is_some_and(|value| value.contains(char::is_control)) {
                return Err(refused(format!("the value of `{}` has a control character", key.escape_debug())));
            }
            let (key, value) = self.tuner().check(key, value.as_deref())?;
            if value.as_ref().is_some_and(|value| value.len() > value_max) {
                return Err(refused(format!("the value of `{key}` takes over {value_max} bytes; round or shorten it")));
            }
            if checked.insert(key.clone(), value).is_some() {
                return Err(refused(format!("`{key}` is named twice")));
            }
        }
        if checked.is_empty() { Err(refused("the command names no setting".into())) } else { Ok(checked) }
    }

    /// Reads the live members' changes, records the command above them, and sends it to those members. So a command wins over
    /// all that were confirmed before it began, whatever the clocks show.
    async fn spread(
        &self,
        edits: &Edits,
        nodes: &[NodeId],
        members: &[NodeId],
    ) -> Result<BTreeMap<NodeId, Confirmation>, SettingsError> {
        let (parts, (reply, recorded)) = (&self.shared.parts, Reply::pair());
        let (me, membership) = (parts.peers.me().node, parts.gossip.membership().load());
        let is_live = |node: &NodeId| *node != me && membership.get(*node).is_none_or(|view| !view.is_away());
        let live = Vec::from_iter(members.iter().copied().filter(is_live));
        let exchange = async |changes, timeout| {
            parts.peers.ask_all(live.iter().copied(), &Exchange(changes), parts.clock.mono().after(timeout)).await
        };

        let earlier = exchange(Changes::default(), limits::READ_TIMEOUT).await.into_values().flatten();
        let earlier = earlier.map(|answer| answer.changes).collect();
        // A refusal drops the reply.
        drop(self.actor.tell(Record { earlier, edits: edits.clone(), nodes: nodes.to_vec(), reply }));
        let all = within_timeout(recorded).await.ok_or(SettingsError::Silent)?;

        let (reply, stored) = Reply::pair();
        drop(self.actor.tell(Store { reply }));
        let (answers, stored) = tokio::join!(exchange(all, limits::CONFIRM_TIMEOUT), within_timeout(stored));
        let confirmation = |answer| match answer {
            Ok(Exchanged { is_stored, .. }) => Confirmation::InForce { is_stored },
            Err(TransportError::NotConnected) => Confirmation::Away,
            Err(_) => Confirmation::Silent,
        };
        let own = (me, Confirmation::InForce { is_stored: stored == Some(true) });
        Ok(answers.into_iter().map(|(node, answer)| (node, confirmation(answer))).chain([own]).collect())
    }
}

async fn within_timeout<T>(answer: Pending<T>) -> Option<T> {
    tokio::time::timeout(limits::CONFIRM_TIMEOUT, answer).await.ok()?.ok()
}

impl Spread {
    fn note(&mut self, name: &str, confirmation: &Confirmation) {
        match confirmation {
            Confirmation::InForce { is_stored } => {
                self.confirmed.push(name.into());
                self.not_stored.extend((!is_stored).then(|| name.to_owned()));
            }
            Confirmation::Away => self.away.push(name.into()),
            Confirmation::Silent => self.unconfirmed.push(name.into()),
        }
    }
}
