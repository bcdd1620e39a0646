//! A survey, which asks every address of a borrower's endpoints for its view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rm_core::view::View;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::ClusterSessions;
use crate::error::ConnectError;
use crate::sys::task::TaskSet;
use crate::upstream::view_query::ask_for_view;

/// The answers to a survey. Dropping the survey cancels the unanswered queries.
pub(super) struct Survey {
    /// The answers of the oldest service come first. Every client sorts them in the same way.
    answers: Vec<SurveyAnswer>,
    /// The answers that are not in `answers` yet. Each query sends at most one.
    arrivals: UnboundedReceiver<SurveyAnswer>,
    _queries: TaskSet<()>,
}

struct SurveyAnswer {
    endpoint: String,
    /// The endpoint, and its IP address if it has several.
    route: String,
    view: Arc<View>,
}

impl ClusterSessions {
    /// Makes `connections` connections to each address of each endpoint, unless that would be only
    /// one connection. Returns when all queries have ended, or after `timeout`.
    pub(super) async fn survey(self: &Arc<Self>, connections: usize, timeout: Duration) -> Survey {
        // Each endpoint has its own task, so that a slow lookup does not hide the other endpoints.
        let (sender, arrivals) = unbounded_channel();
        let ask = move |endpoint| Arc::clone(self).ask(endpoint, connections, sender.clone());
        let mut survey = Survey {
            answers: Vec::new(),
            arrivals,
            _queries: self.endpoints().iter().cloned().map(ask).collect(),
        };

        survey.receive_until(timeout, |_| false).await;
        survey
    }

    /// Makes a survey's queries of one endpoint.
    async fn ask(
        self: Arc<Self>,
        endpoint: String,
        connections: usize,
        answers: UnboundedSender<SurveyAnswer>,
    ) {
        let routes = self.transport.routes_to(&endpoint).await;
        let count = routes.len() * connections;
        if count == 1 && self.endpoints().len() == 1 {
            return;
        }

        let mut queries = TaskSet::default();
        for (route, transport) in routes.into_iter().cycle().take(count) {
            let (cluster, endpoint) = (Arc::clone(&self), endpoint.clone());
            queries.spawn(async move {
                let view = if count == 1 {
                    cluster.first_view_at(&endpoint, &transport).await?
                } else {
                    let query = ask_for_view(&cluster.context, &transport, &endpoint);
                    query.await.ok()??
                };
                Some(SurveyAnswer {
                    endpoint,
                    route,
                    view,
                })
            });
        }

        while let Some(outcome) = queries.join_next().await {
            if let Ok(Some(answer)) = outcome {
                let _ = answers.send(answer);
            }
        }
    }
}

impl Survey {
    /// Adds answers until `is_enough` returns `true`, all queries have ended, or `timeout` expires.
    pub(super) async fn receive_until(
        &mut self,
        timeout: Duration,
        is_enough: impl Fn(&Self) -> bool,
    ) {
        let receive = async {
            while !is_enough(self)
                && let Some(answer) = self.arrivals.recv().await
            {
                self.answers.push(answer);
            }
        };
        let _ = tokio::time::timeout(timeout, receive).await;

        self.answers.sort_by_cached_key(|answer| {
            let founded = answer.view.origin().map(|origin| origin.epoch);
            (founded, answer.route.clone())
        });
    }

    /// Returns `true` if `view` belongs to the oldest service that has answered.
    pub(super) fn is_oldest(&self, view: &View) -> bool {
        (self.answers.first()).is_some_and(|oldest| !view.is_of_other_service(&oldest.view))
    }

    /// Returns the endpoint of each answer from the service of `view`.
    pub(super) fn endpoints_of<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a str> {
        let answers = (self.answers.iter()).filter(|it| !it.view.is_of_other_service(view));
        answers.map(|answer| answer.endpoint.as_str())
    }

    /// Returns the newest view of each service at each endpoint.
    pub(super) fn newest_views(&self) -> Vec<Arc<View>> {
        let mut newest = BTreeMap::new();
        for SurveyAnswer { endpoint, view, .. } in &self.answers {
            let service = view.origin().map(|origin| origin.run);
            let known = newest.entry((endpoint, service)).or_insert(view);
            if view.epoch() > known.epoch() {
                *known = view;
            }
        }
        newest.into_values().cloned().collect()
    }

    /// Returns an error if the answers come from more than one lock service.
    pub(super) fn conflict(&self) -> Option<ConnectError> {
        let one = self.answers.first()?;
        let other =
            (self.answers[1..].iter()).find(|answer| answer.view.is_of_other_service(&one.view))?;
        let describe = |answer: &SurveyAnswer| match answer.view.members().first() {
            // A proxy hides both servers behind one address.
            Some(member) if one.route == other.route => {
                let name = String::from_utf8_lossy(&member.name);
                format!("{} (server {name:?})", answer.route)
            }
            _ => answer.route.clone(),
        };
        let (endpoint, other) = (describe(one), describe(other));
        Some(ConnectError::SeveralClusters { endpoint, other })
    }
}
