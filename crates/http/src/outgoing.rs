//! Sends responses in pieces, and keeps all large responses within one budget of bytes (`docs/promises.md`, P24).
//!
//! A client that does not read keeps its response in memory. The HTTP library therefore copies one piece at a time from
//! the shared value. The large responses of a node together take at most `limits::ANSWERS_BYTES_MAX`, and those of one
//! client half of it. Further requests are refused with `Retry-After`. A permit is held as long as its body. The kernel
//! cuts a client that stops reading (`server`), so every permit is returned.

use crate::{limits, share::Share};
use actix_web::{
    HttpResponse,
    body::{BodySize, BoxBody, MessageBody},
};
use bytes::Bytes;
use kula_actor::Budget;
use kula_types::Overload;
use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::sync::OwnedSemaphorePermit;

/// Name of the budget in a problem, in place of a full mailbox.
const PATH: &str = "http/answers";

/// Bytes that large responses may take, all workers together.
pub struct ResponseBudget {
    left: Budget,
}

/// A part of the node's budget and of a client's share, which is returned on drop.
pub struct Reservation {
    _permits: [OwnedSemaphorePermit; 2],
}

impl ResponseBudget {
    pub(crate) fn new() -> Self {
        ResponseBudget::of(usize::MAX)
    }

    pub(crate) fn of(buffer_bytes: usize) -> Self {
        ResponseBudget { left: Budget::new(buffer_bytes.min(limits::ANSWERS_BYTES_MAX as usize)) }
    }

    /// Puts a response under the budget. A response larger than the client's share needs all of that.
    pub fn within(&self, response: HttpResponse, share: &Share) -> Result<HttpResponse, Overload> {
        let (response, body) = response.into_parts();
        let rest = match body.try_into_bytes() {
            Ok(rest) => rest,
            Err(body) => return Ok(response.set_body(body)),
        };
        if rest.len() <= limits::ANSWER_PIECE_BYTES {
            return Ok(response.set_body(BoxBody::new(rest)));
        }
        let reservation = self.reserve(rest.len(), share)?;
        Ok(response.set_body(BoxBody::new(Pieces { rest, _reservation: reservation })))
    }

    /// Takes `bytes` of the budget and of the client's share, unless one of them has less left.
    pub fn reserve(&self, bytes: usize, share: &Share) -> Result<Reservation, Overload> {
        let of_client = share.answer(u32::try_from(bytes).unwrap_or(u32::MAX))?;
        let permit = self.left.take(share.counted(bytes)).ok_or_else(|| self.left.overload(PATH))?;
        Ok(Reservation { _permits: [permit, of_client] })
    }
}

/// A large body, which holds its part of the budget until it is sent or dropped.
struct Pieces {
    rest: Bytes,
    _reservation: Reservation,
}

impl MessageBody for Pieces {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.rest.len() as u64)
    }

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Infallible>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        let piece = self.rest.len().min(limits::ANSWER_PIECE_BYTES);
        Poll::Ready(Some(Ok(self.rest.split_to(piece))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(bytes: usize) -> HttpResponse {
        HttpResponse::Ok().body(Bytes::from(vec![7; bytes]))
    }

    #[test]
    fn a_large_answer_goes_out_in_pieces_of_the_value_itself() {
        let value = Bytes::from(vec![7; 3 * limits::ANSWER_PIECE_BYTES + 1]);
        let response = ResponseBudget::new().within(HttpResponse::Ok().body(value.clone()), &Share::new()).unwrap();
        let mut body = response.into_body();
        assert_eq!(body.size(), BodySize::Sized(value.len() as u64));
        let mut context = Context::from_waker(futures::task::noop_waker_ref());
        let mut start = 0;
        while let Poll::Ready(Some(Ok(piece))) = Pin::new(&mut body).poll_next(&mut context) {
            assert!(piece.len() <= limits::ANSWER_PIECE_BYTES);
            assert_eq!(piece.as_ptr(), value[start..].as_ptr(), "copied");
            start += piece.len();
        }
        assert_eq!(start, value.len());
    }

    #[test]
    fn answers_past_the_budget_wait_for_those_before_them() {
        let (answers, all) = (ResponseBudget::new(), Share::unbounded());
        let budget = limits::ANSWERS_BYTES_MAX as usize;
        let first = answers.within(answer(budget + 1), &all).unwrap();
        assert!(answers.within(answer(limits::ANSWER_PIECE_BYTES + 1), &all).is_err());
        assert!(answers.within(answer(limits::ANSWER_PIECE_BYTES), &all).is_ok(), "small ones need no permit");
        drop(first);
        assert!(answers.within(answer(limits::ANSWER_PIECE_BYTES + 1), &all).is_ok());
    }

    // Promise: P24
    #[test]
    fn one_client_leaves_half_of_the_budget_to_others() {
        let (answers, client, other) = (ResponseBudget::new(), Share::new(), Share::new());
        let _held = answers.within(answer(limits::ANSWERS_BYTES_PER_CLIENT as usize), &client).unwrap();
        assert!(answers.within(answer(limits::ANSWER_PIECE_BYTES + 1), &client).is_err());
        assert!(answers.within(answer(limits::ANSWER_PIECE_BYTES + 1), &other).is_ok());
    }
}
