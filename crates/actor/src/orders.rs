//! The supervisor's orders to one runner.
//!
//! A runner looks for orders before each poll of its actor, and almost never finds one. The channel spans several cache
//! lines, so the runner reads it only after the channel has called its waker.

use crate::child::Order;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};
use tokio::sync::mpsc;

pub(crate) struct Orders {
    channel: mpsc::UnboundedReceiver<Order>,
    /// The waker that the channel holds, if its last poll found it empty.
    bell: Option<Arc<Bell>>,
}

struct Bell {
    has_rung: AtomicBool,
    task: Waker,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl Orders {
    pub fn new(channel: mpsc::UnboundedReceiver<Order>) -> Self {
        Orders { channel, bell: None }
    }

    /// The next order; None once the supervisor is gone. All calls must come from one task.
    #[inline]
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<Option<Order>> {
        match &self.bell {
            Some(bell) if !bell.has_rung.load(Ordering::Acquire) => Poll::Pending,
            _ => self.poll_channel(cx),
        }
    }

    #[cold]
    fn poll_channel(&mut self, cx: &Context<'_>) -> Poll<Option<Order>> {
        let bell = Arc::new(Bell { has_rung: AtomicBool::new(false), task: cx.waker().clone() });
        let order = self.channel.poll_recv(&mut Context::from_waker(&Arc::clone(&bell).into()));
        self.bell = order.is_pending().then_some(bell);
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_channel_is_read_once_until_it_rings() {
        let (supervisor, channel) = mpsc::unbounded_channel();
        let (mut orders, cx) = (Orders::new(channel), Context::from_waker(Waker::noop()));
        assert!(orders.poll(&cx).is_pending());
        let first = orders.bell.clone().unwrap();
        assert!((0..100).all(|_| orders.poll(&cx).is_pending()));
        assert!(Arc::ptr_eq(&first, orders.bell.as_ref().unwrap()));
        drop(supervisor);
        assert!(matches!(orders.poll(&cx), Poll::Ready(None)));
    }
}
