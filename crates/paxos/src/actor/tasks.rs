//! The tasks of one actor. They are one future of its context, because actix polls all of those after each message.

use crate::machine::host::Later;
use actix::prelude::{Actor, AsyncContext, fut::wrap_future};
use futures::{StreamExt, stream::FuturesUnordered};
use kula_actor::KulaContext;
use std::{cell::RefCell, future::poll_fn, rc::Rc, task::Poll};

#[derive(Default)]
pub struct Tasks {
    /// The tasks that were not polled yet. Only the actor's handlers and tasks add one, and a poll follows both.
    new: Rc<RefCell<Vec<Later<()>>>>,
}

impl Tasks {
    pub fn spawn(&self, task: Later<()>) {
        self.new.borrow_mut().push(task);
    }

    /// Runs the tasks until the actor stops or restarts.
    pub fn run<A: Actor<Context = KulaContext<A>>>(&self, ctx: &mut KulaContext<A>) {
        let (new, mut running) = (self.new.clone(), FuturesUnordered::new());
        ctx.spawn(wrap_future(poll_fn(move |cx| {
            loop {
                running.extend(new.borrow_mut().drain(..));
                if running.poll_next_unpin(cx) != Poll::Ready(Some(())) && new.borrow().is_empty() {
                    return Poll::Pending;
                }
            }
        })));
    }
}
