//! The epochs that decide how seal rounds treat the guests of a token, from cluster format 6 on (`docs/mechanism/hints.md`).
//!
//! Both only rise, and are joined by their maximum. Each is left out while it equals what the fence implies, so a fence
//! with every member's word removes them.

use crate::{Schema, Table, canonical::Canonical, restores::is_zero, seal_state::SealState};
use kula_types::{Seal, TableRanges, Token, TokenSet};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GuestEpochs {
    /// Fences need every member's word until `heard` has reached this epoch; 0 once it has. The value comes from one
    /// node's schema, which may lag, so it proves nothing about a guest.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub awaited: u32,
    /// The epoch of the latest fence that had every member's word; None if that is the present fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard: Option<u32>,
}

/// The `awaited` of a table that has taken a write at `ANY`. No fence reaches it.
const FOR_GOOD: u32 = u32::MAX;

fn fence_of(seal: Seal) -> u32 {
    seal.fenced.map_or(0, |fenced| fenced.epoch)
}

impl GuestEpochs {
    /// The normal form of these epochs beside a seal.
    pub fn new(seal: Seal, heard: u32, awaited: u32) -> GuestEpochs {
        GuestEpochs {
            awaited: if heard < awaited { awaited } else { 0 },
            heard: (heard < fence_of(seal)).then_some(heard),
        }
    }

    pub fn is_unset(&self) -> bool {
        *self == GuestEpochs::default()
    }

    pub fn hashed(self, hash: Canonical) -> Canonical {
        let hash = if self.awaited == 0 { hash } else { hash.text("awaited").number(self.awaited.into()) };
        self.heard.into_iter().fold(hash, |hash, epoch| hash.text("heard").number(epoch.into()))
    }
}

impl SealState {
    /// The epoch below which all guests are delivered.
    pub fn heard(&self) -> u32 {
        self.guest_epochs.heard.unwrap_or(fence_of(self.seal))
    }

    /// Notes that every member has given its word for the fence of `seal`, if it has one.
    pub fn hear(&mut self, seal: Seal) {
        self.guest_epochs.heard = Some(self.heard().max(fence_of(seal)));
    }

    pub fn normal_guest_epochs(&self) -> GuestEpochs {
        GuestEpochs::new(self.seal, self.heard(), self.guest_epochs.awaited)
    }
}

impl Table {
    /// The epochs below the token's fence of which some member may still keep a guest.
    pub fn unheard_at(&self, token: Token) -> std::ops::Range<u32> {
        let epochs = self.divided_seal.as_ref().map_or(self.guest_epochs, |it| it.states.at(token).guest_epochs);
        let fence = fence_of(self.seal_at(token));
        epochs.heard.unwrap_or(fence)..fence
    }

    /// Whether a guest that has missed a fence is still hidden by later deletes, for as long as their grace lasts. The nodes'
    /// own tables have no grace, and need none: a batch's record that is a guest has reached no quorum.
    pub fn outlasts_late_guests(&self) -> bool {
        self.takes_timestamps() && (!self.options.grace().is_zero() || self.is_internal())
    }

    /// Whether `Schema::await_guests_for_good` has marked the table.
    pub fn awaits_guests_for_good(&self) -> bool {
        let epochs = self.divided_seal.as_ref().map_or(self.guest_epochs, |it| it.states.at(Token::MIN).guest_epochs);
        epochs.awaited == FOR_GOOD
    }

    /// The tokens that `Schema::await_guests` still holds.
    pub fn awaiting_guests(&self) -> TokenSet {
        let (states, awaits) = (self.seal_states().by_token(), |state: &SealState| state.guest_epochs.awaited > 0);
        if states.values().iter().any(awaits) { states.tokens_where(awaits) } else { TokenSet::default() }
    }
}

impl Schema {
    /// As `advance_ranges`, for a fence that lacks some member's word.
    pub fn fence_without_words(&self, scope: &[TableRanges], seal: Seal) -> Schema {
        self.changing_seals(scope, |state, rules| {
            state.guest_epochs.heard = Some(state.heard());
            state.open_round(seal, rules);
        })
    }

    /// The delta after which every round of these tables waits for the guests of all members.
    pub fn await_guests_for_good(&self, tables: Vec<kula_types::TableId>) -> Schema {
        self.changing_seals(&[TableRanges::whole(tables)], |state, _| state.guest_epochs.awaited = FOR_GOOD)
    }

    /// The delta after which the next round of these tables waits for the guests of all members.
    pub fn await_guests(&self, is_one: impl Fn(&Table) -> bool) -> Schema {
        let tables = self.tables().filter(|it| is_one(it)).map(|it| it.id).collect();
        // Rows have epoch 1 before the first round too.
        self.changing_seals(&[TableRanges::whole(tables)], |state, _| {
            state.guest_epochs.awaited = state.guest_epochs.awaited.max(state.seal.epoch().max(1) + 1);
        })
    }
}
