//! `Reply`: takes the answer to a message once. It is carried inside the message.
//!
//! A reply can be passed on from actor to actor, which costs one allocation instead of a future for each hop. If it is
//! dropped without an answer, the asker gets `Lost`: it is unknown whether the work was done.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::sync::oneshot;

/// There will be no answer, because the actor that held the reply restarted, stopped or refused the message. Whether
/// the work was done is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the answer was lost; whether the work was done is unknown")]
pub struct Lost;

type Receiver<T> = Box<dyn FnOnce(Result<T, Lost>) + Send>;

/// Takes one answer, on any thread. Dropping it sends `Lost`.
pub struct Reply<T> {
    receiver: Option<Receiver<T>>,
}

/// The future of the answer that belongs to a `Reply`.
pub struct Pending<T> {
    answer: oneshot::Receiver<T>,
}

impl<T: Send + 'static> Reply<T> {
    /// Calls `receiver` with the answer, on the answering thread. `receiver` must be quick and must not panic.
    pub fn new(receiver: impl FnOnce(Result<T, Lost>) + Send + 'static) -> Self {
        Reply { receiver: Some(Box::new(receiver)) }
    }

    /// A reply and the future of its answer.
    pub fn pair() -> (Self, Pending<T>) {
        let (sender, answer) = oneshot::channel();
        let reply = Reply::new(move |result: Result<T, Lost>| {
            // On `Lost` the sender is dropped, which reports the same.
            if let Ok(answer) = result {
                // Fails if the asker no longer waits.
                drop(sender.send(answer));
            }
        });
        (reply, Pending { answer })
    }

    /// The same reply, which first shows its answer to `look`. That must be quick and must not panic.
    pub fn inspect(self, look: impl FnOnce(&T) + Send + 'static) -> Self {
        Reply::new(move |answer: Result<T, Lost>| {
            // On `Lost` this reply is dropped, which reports the same.
            if let Ok(answer) = answer {
                look(&answer);
                self.send(answer);
            }
        })
    }

    /// A reply whose answer nobody waits for.
    pub fn ignored() -> Self {
        Reply::new(|_| ())
    }

    pub fn send(mut self, answer: T) {
        if let Some(receiver) = self.receiver.take() {
            receiver(Ok(answer));
        }
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        if let Some(receiver) = self.receiver.take() {
            receiver(Err(Lost));
        }
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Lost>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.answer).poll(cx).map(|result| result.map_err(|_| Lost))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn a_dropped_reply_answers_lost_and_an_answered_one_answers_once() {
        let (sender, answers) = mpsc::channel();
        let sender2 = sender.clone();
        drop(Reply::<u8>::new(move |answer| sender.send(answer).unwrap()));
        Reply::new(move |answer| sender2.send(answer).unwrap()).send(7);
        assert_eq!(answers.iter().collect::<Vec<_>>(), [Err(Lost), Ok(7)]);
    }
}
