//! Sends responses in pieces, and counts large ones in the account `http/answers` (`docs/internals/promises.md`, P24).
//!
//! A client that does not read keeps its response in memory. The HTTP library therefore copies one piece at a time from
//! the shared value. One client may hold half of the account, and further requests are refused with `Retry-After`. The
//! kernel cuts a client that stops reading (`server`), so all memory is returned.

use crate::{limits, share::Share};
use actix_web::{
    HttpResponse,
    body::{BodySize, BoxBody, MessageBody},
};
use bytes::Bytes;
use kula_resources::Grant;
use kula_types::Overload;
use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

/// Counts a large response in its client's share, or refuses it.
pub fn within(response: HttpResponse, share: &Share) -> Result<HttpResponse, Overload> {
    let (response, body) = response.into_parts();
    let rest = match body.try_into_bytes() {
        Ok(rest) => rest,
        Err(body) => return Ok(response.set_body(body)),
    };
    if rest.len() <= limits::ANSWER_PIECE_BYTES {
        return Ok(response.set_body(BoxBody::new(rest)));
    }
    Ok(response.set_body(BoxBody::new(Pieces { _memory: share.answer(rest.len())?, rest })))
}

/// A large body, which holds its memory until it is sent or dropped.
struct Pieces {
    rest: Bytes,
    _memory: Grant,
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
    use crate::share::port_memory;

    fn answer(bytes: usize) -> HttpResponse {
        HttpResponse::Ok().body(Bytes::from(vec![7; bytes]))
    }

    #[test]
    fn a_large_answer_goes_out_in_pieces_of_the_value_itself() {
        let value = Bytes::from(vec![7; 3 * limits::ANSWER_PIECE_BYTES + 1]);
        let response = within(HttpResponse::Ok().body(value.clone()), &Share::within(&port_memory(1 << 20))).unwrap();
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
        let budget = 1 << 20;
        let all = Share::of_many(&port_memory(budget));
        let first = within(answer(budget + 1), &all).unwrap();
        assert!(within(answer(limits::ANSWER_PIECE_BYTES + 1), &all).is_err());
        assert!(within(answer(limits::ANSWER_PIECE_BYTES), &all).is_ok(), "small ones need no permit");
        drop(first);
        assert!(within(answer(limits::ANSWER_PIECE_BYTES + 1), &all).is_ok());
    }

    // Promise: P24
    #[test]
    fn one_client_leaves_half_of_the_budget_to_others() {
        let memory = port_memory(2 << 20);
        let (client, other) = (Share::within(&memory), Share::within(&memory));
        let _held = within(answer(1 << 20), &client).unwrap();
        assert!(within(answer(limits::ANSWER_PIECE_BYTES + 1), &client).is_err());
        assert!(within(answer(limits::ANSWER_PIECE_BYTES + 1), &other).is_ok());
    }
}
