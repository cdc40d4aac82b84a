//! `FanIn`: joins the answers to several requests into one answer, which says whether all of them succeeded.

use crate::reply::{Lost, Reply};
use std::sync::{Arc, Mutex, PoisonError};

/// A source of replies. The joined answer is sent once this value is dropped and each of its replies is answered or lost.
pub struct FanIn(Arc<Mutex<Joined>>);

struct Joined {
    is_success: bool,
    done: Option<Reply<bool>>,
}

impl FanIn {
    pub fn new(done: Reply<bool>) -> FanIn {
        FanIn(Arc::new(Mutex::new(Joined { is_success: true, done: Some(done) })))
    }

    /// A reply for one of the requests. A lost answer counts as a failure.
    pub fn reply<T: Send + 'static>(&self, is_success: impl FnOnce(T) -> bool + Send + 'static) -> Reply<T> {
        let all = FanIn(Arc::clone(&self.0));
        Reply::new(move |answer: Result<T, Lost>| {
            if !answer.is_ok_and(is_success) {
                all.fail();
            }
        })
    }

    /// Counts a failure, such as a request that could not be made.
    pub fn fail(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_success = false;
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        if let Some(done) = self.done.take() {
            done.send(self.is_success);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn the_joined_answer_waits_for_every_request_and_fails_with_any() {
        for (second, expected) in [(Some(true), true), (Some(false), false), (None, false)] {
            let (sender, joined) = mpsc::channel();
            let all = FanIn::new(Reply::new(move |answer| sender.send(answer).unwrap()));
            all.reply(|is_stored: bool| is_stored).send(true);
            assert!(joined.try_recv().is_err(), "more requests may follow");
            let reply = all.reply(|is_stored: bool| is_stored);
            drop(all);
            assert!(joined.try_recv().is_err(), "one request is open");
            match second {
                Some(answer) => reply.send(answer),
                None => drop(reply),
            }
            assert_eq!(joined.try_recv(), Ok(Ok(expected)));
        }
    }
}
