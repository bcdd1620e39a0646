//! Surveys one lock repeatedly, for commands that wait for a change.
//!
//! After the first answer, an outage only makes the state unknown, so that a command survives a
//! restart. A poll fails once the outage has lasted for [`OUTAGE_MAX`].

use std::time::{Duration, Instant};

use rm_core::modes::TypeDescription;

use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::remote::servers::Servers;
use crate::remote::types;
use crate::report::why::subject::Subject;
use crate::report::why::survey::Survey;

/// How long the servers may be unavailable before a poll fails.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// A poller for the state of one lock.
#[derive(Debug)]
pub(crate) struct ChangePoller<'a> {
    endpoints: &'a [String],
    subject: Subject,
    /// The type that the caller has learned from the first endpoint, which may be a relay.
    expected: Option<TypeDescription>,
    output: Output,
    servers: Option<Servers>,
    contact: Contact,
}

/// Whether the servers answer.
#[derive(Clone, Copy, Debug)]
enum Contact {
    Never,
    Established,
    LostSince(Instant),
}

impl<'a> ChangePoller<'a> {
    /// Creates a poller whose polls fail unless the servers have the type `expected`.
    pub(crate) const fn new(
        endpoints: &'a [String],
        subject: Subject,
        expected: Option<TypeDescription>,
        output: Output,
    ) -> Self {
        Self {
            endpoints,
            subject,
            expected,
            output,
            servers: None,
            contact: Contact::Never,
        }
    }

    /// Returns the current state of the lock.
    pub(crate) async fn poll(&mut self) -> Result<Survey, Failure> {
        let failure = match self.ask().await {
            Ok(survey) => {
                self.contact = Contact::Established;
                return Ok(survey);
            }
            Err(failure) => failure,
        };

        let since = match self.contact {
            Contact::Never => return Err(failure),
            Contact::Established => Instant::now(),
            Contact::LostSince(since) => since,
        };
        self.contact = Contact::LostSince(since);

        // A server that is about to exit answers as if it did not understand the query.
        let may_pass = matches!(failure.exit, Exit::UNAVAILABLE | Exit::PROTOCOL);
        match may_pass && since.elapsed() < OUTAGE_MAX {
            true => Ok(Survey::failed(&self.subject.name, failure)),
            false => Err(failure),
        }
    }

    async fn ask(&mut self) -> Result<Survey, Failure> {
        let servers = Servers::reuse(self.servers.take(), self.endpoints, self.output).await?;
        let servers = self.servers.insert(servers);
        if let Some(expected) = &self.expected {
            types::require_same(servers, expected).await?;
        }
        Survey::of(servers, &self.subject).await
    }

    /// Disconnects from the servers.
    pub(crate) async fn close(self) {
        if let Some(servers) = self.servers {
            servers.close().await;
        }
    }
}
