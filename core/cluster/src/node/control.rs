//! Commands of tasks to the node's state machine. Each is a type with its answer, beside the part
//! that executes it.

use std::{any::Any, fmt::Debug, sync::Arc};

use mews_base::time::Now;

use super::Node;
pub use super::{
    flow::commands::*, health::commands::*, jobs::commands::*, layouts::commands::*,
    membership::commands::*,
};
use crate::{
    rpc::Origin,
    trace::{KeyTraffic, TraceFilter, TraceMatches},
    view::View,
};

/// A request to the node, with the type of its answer. A task sends it with
/// [`Cx::ask`](crate::task::Cx::ask), and a host executes it with [`Node::control`].
pub trait Command: Debug + Send + 'static {
    type Answer: Debug + Send + 'static;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer;
}

/// Asks for the newest view, only to learn the state of the lines, or whether the layouts have
/// changed.
#[derive(Debug)]
pub struct ReadView;

impl Command for ReadView {
    type Answer = Arc<View>;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        Arc::clone(node.view())
    }
}

/// Gives a client's request the newest view, and a new origin for its calls to other nodes. From
/// now on, the request only reads an object's data, which is immutable, and writes nothing. So no
/// new layout has to wait for its end.
#[derive(Debug)]
pub struct Renew(pub Origin);

impl Command for Renew {
    type Answer = (Arc<View>, Origin);

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let was_stale = node.cluster.layouts.is_stale(self.0);
        let renewed = node.cluster.layouts.renew_origin(self.0);
        node.acknowledge_if_caught_up(now, was_stale);
        (Arc::clone(node.view()), renewed)
    }
}

/// Searches the node's [trace](crate::trace).
#[derive(Debug)]
pub struct FindRequests(pub TraceFilter);

impl Command for FindRequests {
    type Answer = TraceMatches;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        node.trace.find_requests(&self.0)
    }
}

#[derive(Debug)]
pub struct ReadKeyTraffic;

impl Command for ReadKeyTraffic {
    type Answer = KeyTraffic;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        node.trace.traffic.clone()
    }
}

/// A command of any type, on its way from a task to the node.
pub struct AnyCommand(Box<dyn BoxedCommand>);

trait BoxedCommand: Any + Debug + Send {
    fn execute_boxed(self: Box<Self>, node: &mut Node, now: Now) -> AnyAnswer;
}

impl<C: Command> BoxedCommand for C {
    fn execute_boxed(self: Box<Self>, node: &mut Node, now: Now) -> AnyAnswer {
        AnyAnswer(Box::new(C::execute(*self, node, now)))
    }
}

impl AnyCommand {
    pub(crate) fn new(command: impl Command) -> Self {
        Self(Box::new(command))
    }

    /// For a host without a node, as in tests: answers the command if it is a `C`.
    ///
    /// # Errors
    /// The command, if it has another type.
    pub fn answer_with<C: Command>(
        self,
        answer: impl FnOnce(C) -> C::Answer,
    ) -> Result<AnyAnswer, Self> {
        if !(&*self.0 as &dyn Any).is::<C>() {
            return Err(self);
        }
        let command = (self.0 as Box<dyn Any>).downcast().expect("its type is checked");
        Ok(AnyAnswer(Box::new(answer(*command))))
    }
}

impl Command for AnyCommand {
    type Answer = AnyAnswer;

    fn execute(self, node: &mut Node, now: Now) -> AnyAnswer {
        self.0.execute_boxed(node, now)
    }
}

impl Debug for AnyCommand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The answer to an [`AnyCommand`]. Only the command can create it, so it has the right type.
pub struct AnyAnswer(Box<dyn BoxedAnswer>);

trait BoxedAnswer: Any + Debug + Send {}

impl<T: Any + Debug + Send> BoxedAnswer for T {}

impl AnyAnswer {
    pub(crate) fn downcast<T: 'static>(self) -> T {
        *(self.0 as Box<dyn Any>).downcast().expect("the shell gave the answer to another command")
    }
}

impl Debug for AnyAnswer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
