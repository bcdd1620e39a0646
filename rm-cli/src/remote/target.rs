//! The target of a query: a server reached over an operator connection, another cluster member
//! reached over an existing session, or the local server.

use rm_core::inspect::{Answer, Query};
#[cfg(feature = "http")]
use rm_core::view::RootId;
use rm_node::Operator;
use rm_node::error::InspectError;
#[cfg(feature = "http")]
use rm_node::internal::NodeExt as _;
use rm_node::internal::OperatorExt as _;
#[cfg(feature = "http")]
use rm_node::internal::task::TaskSet;
#[cfg(feature = "http")]
use rm_node::node::Node;

use super::pages::Inspector;
use super::{contact, root_path};

/// A server that can be queried.
#[derive(Debug)]
pub(crate) enum QueryTarget {
    Operators(Box<Operator>),
    /// The local server.
    #[cfg(feature = "http")]
    Own(Node),
    /// Another member, queried through the local server.
    #[cfg(feature = "http")]
    Member(Node, RootId),
}

impl QueryTarget {
    async fn send(&mut self, query: Query) -> Result<Answer, InspectError> {
        match self {
            Self::Operators(operator) => {
                let asked = operator.ask_about_locks(query.clone()).await;
                let Err(InspectError::Unavailable) = asked else {
                    return asked;
                };
                // The server closes idle connections, for example while this process is blocked on
                // a pager. Reconnect once.
                let Ok(again) = contact::open(operator.address()).await else {
                    return asked;
                };
                **operator = again;
                operator.ask_about_locks(query).await
            }
            #[cfg(feature = "http")]
            Self::Own(node) => Ok(redact_for_http(node, node.inspect(query).await)),
            #[cfg(feature = "http")]
            Self::Member(node, member) => {
                let answer = node.ask_member(*member, query).await?;
                Ok(redact_for_http(node, answer))
            }
        }
    }

    /// Sends `queries` concurrently. An answer is missing if its query has failed.
    pub(crate) async fn ask_together(&mut self, queries: Vec<Query>) -> Vec<Option<Answer>> {
        let mut answers = vec![None; queries.len()];
        match self {
            Self::Operators(operator) => {
                let received = operator.ask_together(queries).await.unwrap_or_default();
                for (index, answer) in received.into_iter().enumerate() {
                    answers[index] = Some(root_path::rename_modes(answer));
                }
            }
            #[cfg(feature = "http")]
            Self::Own(node) | Self::Member(node, _) => {
                let node = node.clone();
                let ask = |(index, query)| {
                    let mut target = match self {
                        Self::Member(_, member) => Self::Member(node.clone(), *member),
                        Self::Own(_) | Self::Operators(_) => Self::Own(node.clone()),
                    };
                    async move { (index, target.ask(query).await.ok()) }
                };
                let tasks = TaskSet::from_iter(queries.into_iter().enumerate().map(ask));
                for (index, answer) in tasks.join_all().await {
                    answers[index] = answer;
                }
            }
        }
        answers
    }

    /// Returns the operator connection, if the server is reached over one.
    pub(crate) fn operator(&mut self) -> Option<&mut Operator> {
        match self {
            Self::Operators(operator) => Some(operator),
            #[cfg(feature = "http")]
            Self::Own(_) | Self::Member(..) => None,
        }
    }

    pub(crate) async fn close(self) {
        match self {
            Self::Operators(operator) => operator.close().await,
            #[cfg(feature = "http")]
            Self::Own(_) | Self::Member(..) => {}
        }
    }
}

/// Removes the labels from `answer` that the rules of `node` hide from HTTP callers.
#[cfg(feature = "http")]
pub(crate) fn redact_for_http(node: &Node, mut answer: Answer) -> Answer {
    let caller = rm_core::access::Identity::anonymous();
    node.rules().redact_answer(&caller, &mut answer);
    answer
}

impl Inspector for QueryTarget {
    async fn ask(&mut self, query: Query) -> Result<Answer, InspectError> {
        self.send(query).await.map(root_path::rename_modes)
    }
}
