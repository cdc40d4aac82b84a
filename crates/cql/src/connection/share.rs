//! The memory that the messages of one client may take, over all its connections.

use super::limits::SMALL_BYTES;
use kula_resources::{ClientMemory, Grant, Size, limits::UNCOUNTED_BYTES};
use kula_types::Overload;

pub struct Share(pub ClientMemory);

impl Share {
    /// Memory for an answer; None for one that is too small to count.
    pub fn take_for_answer(&self, bytes: usize) -> Result<Option<Grant>, Overload> {
        (bytes > UNCOUNTED_BYTES).then(|| self.0.answers.take(bytes)).transpose()
    }

    /// Waits for the memory of a large request.
    pub fn wait_for_request(&self, bytes: usize) -> impl Future<Output = Grant> + use<> {
        self.0.requests.clone().wait(bytes)
    }

    /// Memory for a request that has arrived. One that was waited for `held` some, and has grown if it was compressed.
    pub fn take_for_request(&self, bytes: usize, held: Option<Grant>) -> Result<Option<Grant>, Overload> {
        let mut grant = match held {
            Some(grant) if bytes <= grant.bytes() => return Ok(Some(grant)),
            Some(grant) => grant,
            None if bytes <= UNCOUNTED_BYTES => return Ok(None),
            None if Size::of(bytes) == Size::Small || bytes > 2 * SMALL_BYTES => {
                return self.0.requests.take(bytes).map(Some);
            }
            // A request that came in a single segment could not wait, so it counts among the small ones, which slow their client.
            None => {
                self.0.requests.check(Size::Small, bytes, 0)?;
                let mut grant = self.0.requests.empty_grant(Size::Small);
                grant.set(bytes);
                return Ok(Some(grant));
            }
        };
        grant.grow(bytes - grant.bytes()).map(|()| Some(grant))
    }

    /// Whether the client's small messages have less room left than they hold, so that it must be slowed before it is refused.
    pub fn is_short(&self) -> bool {
        [&self.0.requests, &self.0.answers].into_iter().any(|account| {
            let held = account.held_by(Size::Small);
            held > 0 && !account.has_room(Size::Small, held)
        })
    }
}
