//! Placeholders for the proof of a client's exit, which needs a Unix socket. No value of these types
//! can exist.

use std::convert::Infallible;
use std::io;
use std::ops::Deref;

use bytes::BytesMut;

use super::socket::Socket;
use super::unix_socket::UnixStream;
use crate::sys::exit_proof::OfferedProof;

pub(crate) struct ExitWatch(Infallible);

impl ExitWatch {
    pub(crate) async fn exited(&self) -> bool {
        match self.0 {}
    }
}

#[derive(Debug)]
pub(crate) struct UnixConnection(Infallible);

impl UnixConnection {
    pub(crate) fn new(stream: UnixStream) -> io::Result<Self> {
        match stream.0 {}
    }

    pub(crate) fn offer(&self, _: &OfferedProof) {
        match self.0 {}
    }

    pub(crate) fn take_watch(&self) -> Option<ExitWatch> {
        match self.0 {}
    }

    pub(crate) async fn read_first(&self, _: &mut BytesMut) -> io::Result<()> {
        match self.0 {}
    }
}

impl Deref for UnixConnection {
    type Target = Socket;

    fn deref(&self) -> &Socket {
        match self.0 {}
    }
}
