//! The memory that the messages of one client may take, over all its connections.

use super::limits::{OPEN_REQUEST_BYTES, SMALL_BYTES};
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
    pub fn take_for_request(&self, bytes: usize, held: Option<Grant>) -> Result<Grant, Overload> {
        match held {
            Some(grant) if bytes <= grant.bytes() => Ok(grant),
            Some(mut grant) => grant.grow(bytes - grant.bytes()).map(|()| grant),
            None if bytes > 2 * SMALL_BYTES => self.0.requests.take(bytes),
            // A request that came in a single segment could not wait, so it counts among the small ones, which slow their client.
            None => {
                if bytes > UNCOUNTED_BYTES {
                    self.0.requests.check(Size::Small, bytes, 0)?;
                }
                Ok(self.0.count_request(bytes + OPEN_REQUEST_BYTES))
            }
        }
    }

    pub fn is_short(&self) -> bool {
        self.0.is_short()
    }
}
