//! Serves one connection: authorizes each request and passes it to the driver.

use std::sync::Arc;

use rm_core::access::{Action, Forbidden, Identity, Target};
use rm_core::session::packet::{Body, Welcome};
use rm_txn::{Input, Operation, Part};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ObjectHome;
use super::driver::{HomeEvent, Question};
use crate::connection::PendingConnection;
use crate::objects::connection::{self, WelcomedConnection};
use crate::objects::outlet::{OUTLET_MAX, Outlet, OutletItem, outlet};
use crate::objects::wire::{self, Said, pb};

/// The way to answer one request.
#[derive(Debug)]
pub(super) struct Responder {
    outlet: Outlet,
    number: u64,
    /// The room that the request takes, until its answer is written.
    room: Option<OwnedSemaphorePermit>,
}

impl Responder {
    pub(super) fn send(self, answer: pb::response::Answer) {
        self.put(answer).write();
    }

    /// Queues the answer, and returns what is to be written.
    pub(super) fn put(self, answer: pb::response::Answer) -> Outlet {
        let response = pb::Response {
            number: self.number,
            answer: Some(answer),
        };
        // There is room for the answers of all requests. Whoever asked may be gone.
        let said = Said::Response(response);
        let room = self.room;
        self.outlet.put(OutletItem { said, room });
        self.outlet
    }

    pub(super) fn fail(self, code: pb::failure::Code, text: impl Into<String>) {
        let failure = wire::failure(code, text);
        self.send(pb::response::Answer::Failure(failure));
    }
}

impl ObjectHome {
    /// Serves one connection, whose hello was admitted, to its end.
    pub(super) async fn serve_connection(
        self: Arc<Self>,
        pending: PendingConnection,
        welcome: Welcome,
    ) {
        let PendingConnection {
            stream,
            identity,
            input,
            room: _room,
            ..
        } = pending;
        if connection::say(&stream, Body::Welcome(welcome))
            .await
            .is_err()
        {
            return;
        }
        self.learn_members();
        let (outlet, inlet) = outlet(2 * OUTLET_MAX);
        outlet.say(Said::Introduction(self.introduction()));
        let room = Arc::new(Semaphore::new(wire::ROOM));
        let mut is_home = false;
        let opened = WelcomedConnection { stream, input };
        let why = connection::converse(opened, inlet, &room, |said| match said {
            Said::Introduction(introduction) => {
                if !introduction.home.is_empty() {
                    if let Err(why) = self.check(&identity, Action::Member, Target::Node) {
                        let text = format!(
                            "'{}' does not take '{}' for another home: {why}",
                            self.node, introduction.node
                        );
                        tracing::warn!(target: "rm::audit", caller = %identity, "{text}");
                        let failure = wire::failure(pb::failure::Code::NotAllowed, text);
                        let response = pb::Response {
                            number: 0,
                            answer: Some(pb::response::Answer::Failure(failure)),
                        };
                        outlet.say(Said::Response(response));
                        return Ok(());
                    }
                    is_home = true;
                    self.on_introduction(&introduction, &outlet)?;
                }
                Ok(())
            }
            // Whoever is refused may have said more before it heard that.
            Said::Message(_) if !is_home => Ok(()),
            Said::Request(request) => {
                let weight = wire::weight_of(&request);
                let permit = Arc::clone(&room).try_acquire_many_owned(weight).ok();
                let reply = Responder {
                    outlet: outlet.clone(),
                    number: request.number,
                    room: permit,
                };
                if reply.room.is_none() {
                    let text =
                        "this program has too much under way at this home: wait for some of it";
                    reply.fail(pb::failure::Code::TooMany, text);
                    return Ok(());
                }
                self.on_request(&identity, request, reply);
                Ok(())
            }
            said => self.on_said_by_home(said),
        });
        let why = why.await;
        tracing::debug!(%identity, why, "connection for objects is over");
    }

    pub(super) fn on_said_by_home(self: &Arc<Self>, said: Said) -> Result<(), String> {
        let Said::Message(message) = said else {
            return Ok(());
        };
        let from = wire::home_in(&message.from).map_err(|error| error.to_string())?;
        let refused = wire::refusal_of(&message);
        let message = match wire::message_in(message) {
            Ok(message) => message,
            // A later version may ask for what this one cannot do: then that transaction fails, and no other.
            Err(error) => {
                let said = refused(self.id, from, &error);
                self.say_to(from, said.ok_or_else(|| error.to_string())?);
                return Ok(());
            }
        };
        match message {
            Some((to, message)) if to == self.id => {
                self.tell(HomeEvent::Input(Input::Message { from, message }));
            }
            // Of a later version; or for a home that was here once, and is gone with its disk: nobody answers for that.
            _ => {}
        }
        Ok(())
    }

    pub(super) fn check(
        &self,
        who: &Identity,
        action: Action,
        target: Target<'_>,
    ) -> Result<(), Forbidden> {
        if !self.rules.has_any() || who.is_own_process() {
            return Ok(());
        }
        self.rules.present().check(who, action, target)
    }

    fn on_request(self: &Arc<Self>, who: &Identity, request: pb::Request, reply: Responder) {
        use pb::failure::Code;
        use pb::request::Question as In;
        let invalid = |error: wire::BadFrame| (Code::Invalid, error.to_string());
        let forbidden = |why: String| (Code::NotAllowed, why);
        let on_node = |action| {
            let checked = self.check(who, action, Target::Node);
            checked.map_err(|why| (Code::NotAllowed, format!("not allowed: {why}")))
        };
        let question = match request.question {
            Some(In::Run(run)) => match self.run_in(who, run) {
                Ok(run) => Ok(Question::Run(run)),
                Err(why) => Err(why),
            },
            Some(In::Withdraw(id)) => Ok(Question::Withdraw(wire::id_in(&id))),
            Some(In::Outcome(id)) => Ok(Question::Outcome(wire::id_in(&id))),
            Some(In::Read(keys)) => {
                let keys = keys.keys.iter().map(|key| wire::key_in(key));
                let keys = keys.collect::<Result<Vec<_>, _>>().map_err(invalid);
                keys.and_then(|keys| {
                    let step = |key: &rm_txn::Key| rm_txn::Step {
                        key: key.clone(),
                        operation: Operation::Read,
                    };
                    let part = Part {
                        steps: keys.iter().map(step).collect(),
                        label: Arc::default(),
                    };
                    self.check_part(who, &self.node, &part).map_err(forbidden)?;
                    Ok(Question::Read(keys))
                })
            }
            // Whoever may look at everything: each object by itself is not asked about.
            Some(In::Find(find)) => on_node(Action::Inspect).map(|()| Question::Find(find)),
            Some(In::Confirm(confirmation)) => Ok(Question::Confirm(confirmation)),
            Some(In::Marks(find)) => {
                on_node(Action::Inspect).map(|()| Question::Marks(find, who.clone()))
            }
            Some(In::Maintenance(request)) => on_node(Action::Operate)
                .and(on_node(Action::Inspect))
                .map(|()| Question::Maintenance(request, who.clone())),
            Some(In::Pending(_)) => on_node(Action::Inspect).map(|()| Question::Pending),
            Some(In::Settle(settlement)) => {
                on_node(Action::Operate).map(|()| Question::Settle(settlement))
            }
            None => Err((
                Code::Invalid,
                "this version of rmd does not know the question".into(),
            )),
        };
        match question {
            Ok(question) => self.tell(HomeEvent::Asked(question, reply)),
            Err((code, text)) => reply.fail(code, text),
        }
    }
}
