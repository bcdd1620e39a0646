//! Tests of access rules and resource limits on connections to an object server.
//!
//! The server `n1` listens on two sockets. Callers on its Unix socket are *local* and may do
//! everything. Callers on its TCP port are *anonymous* and have the rights that the test gives
//! them.

use bytes::{Bytes, BytesMut};
use rm_core::access::{Action, Rule, Rules};
use rm_core::id::{Stamp, TypeId};
use rm_net::objects::raw::pb::failure::Code;
use rm_net::objects::raw::pb::request::Question;
use rm_net::objects::raw::pb::response::Answer;
use rm_net::objects::raw::pb::said::Body as Said;
use rm_net::objects::raw::{self, pb};
use rm_net::{Client, Node};
use rm_node::clock::stamp_now;
use rm_protocol::session::packet::{Body, Packet};
use rm_test_support::net::{LONG_LEASE, connect, hello, within};
use rm_wire::frame::PacketCodec;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_util::codec::{Decoder as _, Encoder as _};

mod backups;
mod limits;
mod rights;

const OBJECT: TypeId = TypeId(7);
/// The identity of the object server that the tests impersonate.
const PEER: [u8; 16] = [9; 16];

fn anonymous(what: impl IntoIterator<Item = Action>) -> Rule {
    Rule::new(["anonymous"], what).expect("a rule")
}

fn on_objects(rule: Rule, prefix: &str) -> Rule {
    let rule = rule.types([OBJECT]).and_then(|rule| rule.names([prefix]));
    rule.expect("a rule")
}

fn rules(mut allow: Vec<Rule>, deny: Vec<Rule>) -> Rules {
    allow.push(Rule::new(["unix:uid=*"], Action::ALL).expect("a rule"));
    Rules::new(allow, deny).expect("rules")
}

struct ObjectServer {
    node: Node,
    dir: TempDir,
}

impl ObjectServer {
    async fn start(rules: Rules) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = format!("unix:{}", dir.path().join("socket").display());
        let node = Node::builder().name("n1").objects().rules(rules);
        let node = node.listen("127.0.0.1:0").listen(socket).lease(LONG_LEASE);
        let node = node
            .wait_if_empty(false)
            .data_dir(dir.path().join("data"))
            .start()
            .await;
        let node = node.expect("started");
        Self { node, dir }
    }

    async fn local(&self) -> Wire {
        let stream = UnixStream::connect(self.dir.path().join("socket")).await;
        Wire::open(stream.expect("connected")).await
    }

    async fn anonymous(&self) -> Wire {
        let stream =
            TcpStream::connect(self.node.local_addr().expect("the server is listening")).await;
        Wire::open(stream.expect("connected")).await
    }

    async fn client(&self) -> Client {
        let address = self
            .node
            .local_addr()
            .expect("the server is listening")
            .to_string();
        connect(&address, "client").await
    }

    /// Sends a message about one transaction, posing as the transaction coordinator [`PEER`].
    async fn coordinate(&self, say: pb::message::Say) -> Wire {
        let mut peer = self.local().await;
        peer.introduce().await;
        peer.say([peer.message(PEER, say)]).await;
        peer
    }

    /// Locks an object until [`unblock`](Self::unblock).
    async fn block(&self, key: &str) {
        let mut peer = self.coordinate(lock(key)).await;
        let Some(Said::Message(message)) = peer.hear().await else {
            panic!("the participant must answer");
        };
        assert!(matches!(message.say, Some(pb::message::Say::Locked(_))));
    }

    async fn unblock(&self) {
        let mut peer = self.coordinate(pb::message::Say::Unlock(true)).await;
        peer.pending().await;
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// A connection to an object server, on which the test writes each frame itself.
struct Wire {
    stream: Box<dyn Socket>,
    input: BytesMut,
    server: Bytes,
    last_number: u64,
}

impl Wire {
    async fn open(mut stream: impl Socket + 'static) -> Self {
        let (mut codec, mut input) = (PacketCodec::new(), BytesMut::new());
        let packet = Packet {
            epoch: 0,
            stamp: Stamp(0),
            wall_nanos: 0,
            body: Body::Hello(hello(b"objects@test")),
        };
        codec.encode(&packet, &mut input).expect("encoded");
        stream.write_all(&input.split()).await.expect("written");
        while codec.decode(&mut input).expect("a welcome").is_none() {
            let read = within("a welcome", stream.read_buf(&mut input)).await;
            assert_ne!(read.expect("read"), 0);
        }
        let mut wire = Self {
            stream: Box::new(stream),
            input,
            server: Bytes::new(),
            last_number: 0,
        };
        let Some(Said::Introduction(introduction)) = wire.hear().await else {
            panic!("the server must introduce itself");
        };
        wire.server = introduction.home;
        wire
    }

    async fn say(&mut self, messages: impl IntoIterator<Item = Said>) {
        let mut bytes = BytesMut::new();
        for said in messages {
            raw::encode(said, &mut bytes);
        }
        let written = within("the server reads", self.stream.write_all(&bytes)).await;
        written.expect("written");
    }

    /// Returns the next message, or `None` if the server closes the connection. Answers each ping,
    /// so that the server does not close the connection for being idle.
    async fn hear(&mut self) -> Option<Said> {
        let next = async {
            loop {
                if let Some(said) = raw::decode(&mut self.input).expect("valid frames") {
                    return Some(said);
                }
                if self.stream.read_buf(&mut self.input).await.ok()? == 0 {
                    return None;
                }
                let _ = self.stream.write_all(&[0; 4]).await;
            }
        };
        within("a frame or the end of the connection", next).await
    }

    async fn send(&mut self, queries: impl IntoIterator<Item = Question>) {
        let request = |query| {
            self.last_number += 1;
            let (number, query) = (self.last_number, Some(query));
            Said::Request(pb::Request {
                number,
                question: query,
            })
        };
        let requests: Vec<_> = queries.into_iter().map(request).collect();
        self.say(requests).await;
    }

    async fn response(&mut self) -> (u64, Answer) {
        loop {
            if let Said::Response(response) = self.hear().await.expect("the connection stays open")
            {
                return (response.number, response.answer.expect("an answer"));
            }
        }
    }

    /// Sends a request and returns its response, which must be the next response to arrive.
    async fn ask(&mut self, query: Question) -> Answer {
        self.send([query]).await;
        let (number, answer) = self.response().await;
        assert_eq!(number, self.last_number, "{answer:?}");
        answer
    }

    async fn pending(&mut self) -> pb::PendingList {
        match self.ask(Question::Pending(pb::Pending {})).await {
            Answer::Pending(pending) => pending,
            other => panic!("{other:?}"),
        }
    }

    async fn introduce(&mut self) {
        let introduction = pb::Introduction {
            home: Bytes::from_static(&PEER),
            node: "n9".into(),
            ..pb::Introduction::default()
        };
        self.say([Said::Introduction(introduction)]).await;
    }

    fn message(&self, from: [u8; 16], say: pb::message::Say) -> Said {
        Said::Message(pb::Message {
            id: Some(pb::Id {
                stamp: 1,
                client: 9,
            }),
            attempt: Some(pb::Attempt { run: 1, number: 1 }),
            over: None,
            to: self.server.clone(),
            from: Bytes::copy_from_slice(&from),
            say: Some(say),
        })
    }
}

fn fresh_id(client: u64) -> pb::Id {
    let stamp = stamp_now().as_nanos();
    pb::Id { stamp, client }
}

fn puts(keys: impl IntoIterator<Item = impl Into<String>>) -> pb::Part {
    let step = |key: String| pb::Step {
        key: key.into(),
        operation: Some(pb::step::Operation::Put("value".into())),
    };
    pb::Part {
        steps: keys.into_iter().map(Into::into).map(step).collect(),
        label: "label".into(),
    }
}

fn lock(key: &str) -> pb::message::Say {
    pb::message::Say::Lock(pb::Lock {
        part: Some(puts([key])),
        is_in_order: true,
    })
}

/// Builds a request that runs a transaction at `n1` and waits for up to a minute.
fn run(id: pb::Id, part: pb::Part) -> Question {
    let (node, part) = ("n1".into(), Some(part));
    Question::Run(pb::Transaction {
        id: Some(id),
        parts: vec![pb::NodePart { node, part }],
        within_nanos: 60_000_000_000,
        ..pb::Transaction::default()
    })
}

fn read(key: &'static str, times: usize) -> Question {
    let keys = vec![Bytes::from(key); times];
    Question::Read(pb::Keys { keys })
}

fn code(answer: &Answer) -> Option<Code> {
    match answer {
        Answer::Failure(failure) => Some(failure.code()),
        _ => None,
    }
}
