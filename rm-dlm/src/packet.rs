//! Packets between the C library and the daemon of a host: fixed structs, over Unix sockets of sequenced packets.
//!
//! A program has two sockets for each lockspace that it opens. On the first it calls ([`Request`]), and each call is answered at
//! once ([`Answer`]). The second it makes known to the first ([`Request::Attach`]); there the daemon sends notices ([`Notice`]).
//! When the first is closed, also by the end of the program, its locks go.
//!
//! Both ends are on one machine, so numbers are in its order of bytes. The first packet says the version, which changes with any
//! of these structs.
//!
//! This file is all that the library has of this crate, so it uses nothing of the others.

/// The most bytes of the name of a lock or a lockspace.
pub const NAME_MAX: usize = 64;
/// The version of these packets.
pub const VERSION: u32 = 2;
/// The bytes of a value block of the C library.
pub const VALUE_BYTES: usize = 32;
/// No packet has more bytes.
pub const PACKET_MAX: usize = 256;
/// The path of the daemon's socket, unless told.
pub const SOCKET: &str = "/run/rm/dlm.sock";
/// The environment variable with another path.
pub const SOCKET_VARIABLE: &str = "RM_DLM_SOCKET";

/// The packet with which a process asks to be killed when the locks of a connection are lost.
///
/// The process sends it on the socket for calls, with two descriptors: a socket for the [`Answer`],
/// and a kill switch. The answer has its own socket because a parent or a child may be waiting for
/// another answer on the shared one. Send this only to an agent that reports [`ACCEPTS_REGISTER`],
/// because other agents close the connection.
pub const REGISTER: &[u8] = &[9];
/// The bit in the result of [`Request::Attach`] that is set if the agent accepts [`REGISTER`].
pub const ACCEPTS_REGISTER: u64 = 1;

/// A part of a packet.
trait PacketPart: Sized {
    fn write(&self, out: &mut Vec<u8>);
    /// Takes it from the front.
    fn read(bytes: &mut &[u8]) -> Option<Self>;
}

/// Takes so many bytes from the front.
fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl PacketPart for $number {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend(self.to_ne_bytes());
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                take(bytes).map(Self::from_ne_bytes)
            }
        }
    )*};
}

numbers!(u8 i32 u32 u64);

macro_rules! structs {
    ($($(#[$about:meta])* $name:ident { $($(#[$field_about:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_about])* pub $field: $type,)*
        }

        impl PacketPart for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: PacketPart::read(bytes)?,)* })
            }
        }
    )*};
}

impl Callback {
    /// No numbers, and no blocking notices.
    pub const NONE: Self = Self {
        status: 0,
        completion: 0,
        argument: 0,
        blocking: 0,
    };
}

/// The bytes of a name or a value, of which there are fewer than `N + 1`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Bytes<const N: usize> {
    len: u8,
    bytes: [u8; N],
}

/// The name of a lock or a lockspace.
pub type Name = Bytes<NAME_MAX>;
/// A value block.
pub type Value = Bytes<VALUE_BYTES>;

impl<const N: usize> Bytes<N> {
    /// Copies the bytes, unless there are too many.
    #[must_use]
    pub fn new(from: &[u8]) -> Option<Self> {
        let mut bytes = [0; N];
        bytes.get_mut(..from.len())?.copy_from_slice(from);
        let len = u8::try_from(from.len()).ok()?;
        Some(Self { len, bytes })
    }

    /// The bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

impl<const N: usize> Default for Bytes<N> {
    fn default() -> Self {
        let bytes = [0; N];
        Self { len: 0, bytes }
    }
}

impl<const N: usize> core::fmt::Debug for Bytes<N> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "\"{}\"", self.as_slice().escape_ascii())
    }
}

impl<const N: usize> PacketPart for Bytes<N> {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.len);
        out.extend(self.bytes);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let [len] = take(bytes)?;
        let bytes = take(bytes)?;
        (usize::from(len) <= N).then_some(Self { len, bytes })
    }
}

structs! {
    /// The numbers that an owner of locks wants back with notices. The manager looks at none but `blocking`.
    Callback {
        /// Its status block.
        status: u64,
        /// The routine for outcomes.
        completion: u64,
        /// The argument of both routines.
        argument: u64,
        /// The routine for blocking notices. 0: it wants none.
        blocking: u64,
    }
    /// The first call: opens a lockspace. Its answer is the number by which the other socket attaches itself.
    Open {
        /// [`VERSION`].
        version: u32,
        /// 0: this host has joined it. 1: join it. 2: join it, and it must be new.
        how: u32,
        /// The name of the lockspace.
        name: Name,
    }
    /// A call of `lock`. Its answer is the number of the lock.
    Lock {
        /// The flags of `libdlm.h`.
        flags: u32,
        /// The number of the mode, from 0 for NL.
        mode: u32,
        /// The lock to convert, with the flag CONVERT.
        lock: u32,
        /// The name, without it.
        name: Name,
        /// With the flag TIMEOUT, in hundredths of a second.
        timeout: u64,
        /// The transaction of this host that it is part of. 0: none.
        transaction: u64,
        /// The numbers that come back with notices.
        callback: Callback,
        /// Whether there is a buffer for the value. 0: no.
        has_value: u8,
        /// Its bytes.
        value: Value,
    }
    /// A call of `unlock`. Its answer is 1 if a notice follows.
    Unlock {
        /// The flags of `libdlm.h`.
        flags: u32,
        /// The number of the lock.
        lock: u32,
        /// The status block that comes back with the notice.
        status: u64,
        /// The argument that comes back with it. 0: that of the call before.
        argument: u64,
        /// Whether there is a buffer for the value. 0: no.
        has_value: u8,
        /// Its bytes.
        value: Value,
    }
    /// A call that releases what processes have left behind.
    Purge {
        /// The number of a host. 0: this one.
        node: i32,
        /// The process. 0: all.
        process: i32,
    }
    /// A call that leaves a lockspace.
    Leave {
        /// Whatever is held there. 0: no.
        is_forced: u32,
        /// The name of the lockspace.
        name: Name,
    }
    /// A question for the lockspaces of this host, one after the other.
    List {
        /// [`VERSION`].
        version: u32,
        /// The last one that is known.
        after: Name,
    }
    /// The answer to a call.
    Answer {
        /// A [`Code`].
        code: u32,
        /// The result of a call that went well.
        result: u64,
        /// The name of the lockspace, for [`List`].
        name: Name,
    }
    /// A notice about a lock.
    Notice {
        /// The lock.
        lock: u32,
        /// 0: a blocking notice. Else the [`Code`] of the outcome of a call.
        code: u32,
        /// The flags of the status block.
        flags: u8,
        /// Whether there is a value. 0: no.
        has_value: u8,
        /// The value.
        value: Value,
        /// The numbers that came with the call.
        callback: Callback,
    }
}

macro_rules! requests {
    ($($number:literal $name:ident($type:ty): $about:literal,)*) => {
        /// A call of a program.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Request {
            $(#[doc = $about] $name($type),)*
        }

        impl Request {
            /// The packet.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::with_capacity(PACKET_MAX);
                match self {
                    $(Self::$name(call) => {
                        out.push($number);
                        call.write(&mut out);
                    })*
                }
                out
            }

            /// The call in a packet; `None`: there is none.
            #[must_use]
            pub fn decode(packet: &[u8]) -> Option<Self> {
                let (number, mut rest) = packet.split_first()?;
                let request = match number {
                    $($number => Self::$name(PacketPart::read(&mut rest)?),)*
                    _ => return None,
                };
                rest.is_empty().then_some(request)
            }
        }
    };
}

requests! {
    1 Open(Open): "Opens a lockspace.",
    2 Attach(u64): "Makes this the socket for notices of the other one, whose number that is.",
    3 Lock(Lock): "Asks for a lock.",
    4 Unlock(Unlock): "Releases a lock.",
    5 Purge(Purge): "Releases locks that processes have left behind.",
    6 Leave(Leave): "Leaves a lockspace.",
    7 List(List): "Asks for the next lockspace.",
    8 Deadlock(u32): "Withdraws what is asked for a lock, which is told that it was in a deadlock.",
}

macro_rules! packets {
    ($($name:ident)*) => {$(
        impl $name {
            /// The packet.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::with_capacity(PACKET_MAX);
                self.write(&mut out);
                out
            }

            /// Decodes a packet; `None`: it is something else.
            #[must_use]
            pub fn decode(mut packet: &[u8]) -> Option<Self> {
                Self::read(&mut packet).filter(|_| packet.is_empty())
            }
        }
    )*};
}

packets!(Answer Notice);

macro_rules! codes {
    ($($name:ident = $number:literal: $about:literal,)*) => {
        /// A status on the wire. The library has the system's number for it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $(#[doc = $about] $name = $number,)*
        }

        impl Code {
            /// The one with that number.
            #[must_use]
            pub const fn of(number: u32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

codes! {
    Done = 1: "It went well: 0.",
    Unlocked = 2: "The lock is gone: EUNLOCK.",
    Cancelled = 3: "It was withdrawn: ECANCEL.",
    WouldBlock = 4: "Somebody is in the way: EAGAIN.",
    TimedOut = 5: "It waited long enough: ETIMEDOUT.",
    Deadlock = 6: "Two conversions wait for each other: EDEADLK.",
    Busy = 7: "The lock is being asked for or converted, or the lockspace is in use: EBUSY.",
    Invalid = 8: "The arguments do not go together: EINVAL.",
    NotFound = 9: "There is no such lock or lockspace: ENOENT.",
    Exists = 10: "The lockspace is there already: EEXIST.",
    TooMany = 11: "A limit is reached: ENOLCK.",
    NotAllowed = 12: "A rule forbids it: EACCES.",
    NotConnected = 13: "There is no connection to the cluster, or the lease was lost: ENOTCONN.",
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock() -> Lock {
        Lock {
            flags: 9,
            mode: 5,
            name: Name::new(&[7; 64]).expect("it has 64 bytes"),
            callback: Callback {
                argument: u64::MAX,
                ..Callback::default()
            },
            has_value: 1,
            value: Value::new(b"v").expect("it is short"),
            ..Lock::default()
        }
    }

    #[test]
    fn a_packet_says_what_was_said_and_fits() {
        let call = Request::Lock(lock());
        let packet = call.encode();
        assert!(packet.len() <= PACKET_MAX);
        assert_eq!(Request::decode(&packet), Some(call));
        let notice = Notice {
            code: Code::Unlocked as u32,
            ..Notice::default()
        };
        assert_eq!(Notice::decode(&notice.encode()), Some(notice));
    }

    #[test]
    fn packets_that_are_cut_or_longer_or_have_a_name_of_more_bytes_than_fit_are_none() {
        let packet = Request::Lock(lock()).encode();
        for len in 0..packet.len() {
            assert_eq!(Request::decode(&packet[..len]), None, "{len} bytes");
        }
        assert_eq!(Request::decode(&[&packet[..], &[0]].concat()), None);
        // Behind its kind, the flags, the mode and the number of the lock.
        let mut wrong = packet;
        wrong[13] = 65;
        assert_eq!(Request::decode(&wrong), None);
        assert_eq!(Request::decode(&[99]), None);
        assert_eq!(Name::new(&[0; 65]), None);
    }
}
