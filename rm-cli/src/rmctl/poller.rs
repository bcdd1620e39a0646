//! Surveys one lock repeatedly, for commands that wait for a change.
//!
//! After the first connection, an outage only makes the state unknown, so that a command survives
//! a restart. A poll fails once the outage has lasted for [`OUTAGE_MAX`].

use std::time::{Duration, Instant};

use rm_core::modes::TypeDescription;

use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::remote::servers::reconnect::Reconnecting;
use crate::remote::types;
use crate::report::why::subject::Subject;
use crate::report::why::survey::Survey;

/// How long the servers may be unavailable before a poll fails.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// A poller for the state of one lock.
#[derive(Debug)]
pub(crate) struct ChangePoller {
    connections: Reconnecting,
    subject: Subject,
    /// The type that the caller has learned from the first endpoint, which may be a relay.
    expected: Option<TypeDescription>,
    contact: Contact,
}

/// Whether the servers answer.
#[derive(Clone, Copy, Debug)]
enum Contact {
    Never,
    /// The servers have been discovered, but no survey has completed.
    Discovered,
    Established,
    LostSince(Instant),
}

impl ChangePoller {
    /// Creates a poller whose polls fail unless the servers have the type `expected`.
    pub(crate) fn new(
        endpoints: &[String],
        subject: Subject,
        expected: Option<TypeDescription>,
        output: Output,
    ) -> Self {
        Self {
            connections: Reconnecting::new(endpoints.to_vec(), output),
            subject,
            expected,
            contact: Contact::Never,
        }
    }

    /// Returns the current state of the lock.
    pub(crate) async fn poll(&mut self) -> Result<Survey, Failure> {
        // A relay answers for its own clients even if it has no server.
        let (survey, failure) = match self.ask().await {
            Ok((survey, None)) => {
                self.contact = Contact::Established;
                return Ok(survey);
            }
            Ok((survey, Some(failure))) => (Some(survey), failure),
            Err(failure) => (None, failure),
        };

        let since = match self.contact {
            Contact::Never => return Err(failure),
            Contact::Discovered if failure.exit != Exit::UNAVAILABLE => return Err(failure),
            Contact::Discovered | Contact::Established => Instant::now(),
            Contact::LostSince(since) => since,
        };
        self.contact = Contact::LostSince(since);

        // A server that is about to exit answers as if it did not understand the query.
        let may_pass = matches!(failure.exit, Exit::UNAVAILABLE | Exit::PROTOCOL);
        match may_pass && since.elapsed() < OUTAGE_MAX {
            true => Ok(survey.unwrap_or_else(|| Survey::failed(&self.subject.name, failure))),
            false => Err(failure),
        }
    }

    /// Returns a survey, and the failure if a relay's creditor is unavailable.
    async fn ask(&mut self) -> Result<(Survey, Option<Failure>), Failure> {
        let servers = self.connections.servers().await?;
        if let Contact::Never = self.contact {
            self.contact = Contact::Discovered;
        }

        if let Some(expected) = &self.expected {
            types::require_same(servers, expected).await?;
        }

        let survey = Survey::of(servers, &self.subject).await?;
        let is_outage = |failure: &Failure| failure.exit == Exit::UNAVAILABLE;
        Ok((survey, servers.upstream_failure().filter(is_outage)))
    }

    /// Disconnects from the servers.
    pub(crate) async fn close(self) {
        self.connections.close().await;
    }
}
