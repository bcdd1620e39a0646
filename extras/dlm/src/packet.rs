//! The protocol between the C library and the host's daemon. Packets are fixed-size structs sent
//! over Unix `SOCK_SEQPACKET` sockets.
//!
//! A program uses two sockets for each open lockspace. On the call socket, it sends each
//! [`Request`] and immediately receives an [`Answer`]. On the notice socket, which it links to the
//! call socket with [`Request::Attach`], it receives each [`Notice`]. Closing the call socket,
//! including by exiting, releases the program's locks.
//!
//! Both ends run on the same machine, so integers use native byte order. The first packet carries
//! the protocol version, which must change whenever one of these structs changes.
//!
//! The C library includes only this file, so the file must not depend on the rest of the crate.

/// The maximum length of a lock or lockspace name, in bytes.
pub const NAME_MAX: usize = 64;
/// The protocol version.
pub const VERSION: u32 = 2;
/// The size of the C library's value block, in bytes.
pub const VALUE_BYTES: usize = 32;
/// The maximum packet size, in bytes.
pub const PACKET_MAX: usize = 256;
/// The default path of the daemon's socket.
pub const SOCKET: &str = "/run/rm/dlm.sock";
/// The environment variable that overrides the socket path.
pub const SOCKET_VARIABLE: &str = "RM_DLM_SOCKET";

/// The packet with which a process asks the daemon to kill it if the locks that it holds through
/// this connection are lost.
///
/// A process sends this packet on the socket that it uses for calls, with two file descriptors
/// attached. One is a socket for the [`Answer`], and the other lets the host's daemon kill the
/// process. The answer needs its own socket because a parent or child process may be waiting for
/// another answer on the call socket.
pub const REGISTER: &[u8] = &[9];
/// The bit in the result of [`Request::Attach`] that is set if the host's daemon accepts the
/// [`REGISTER`] packet.
pub const ACCEPTS_REGISTER: u64 = 1;
/// The bit in the result of [`Request::Attach`] that is set if the daemon accepts [`Count`].
pub const ACCEPTS_COUNT: u64 = 2;
/// The result that accompanies [`Code::Invalid`] if a counter may have lost an update.
pub const COUNTER_IS_STALE: u64 = 1;
/// The result that accompanies [`Code::Invalid`] if a number does not fit a counter.
pub const COUNTER_OUT_OF_RANGE: u64 = 2;

/// A value that can be encoded in a packet.
trait PacketPart: Sized {
    fn write(&self, out: &mut Vec<u8>);
    /// Decodes a value from the front of `bytes` and advances the slice.
    fn read(bytes: &mut &[u8]) -> Option<Self>;
}

/// Removes `N` bytes from the front of `bytes`.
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

numbers!(u8 i32 u32 u64 u128);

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
    /// Empty callback data. With it, the owner is not notified when its lock blocks a request.
    pub const NONE: Self = Self {
        status: 0,
        completion: 0,
        argument: 0,
        blocking: 0,
    };
}

/// An inline byte string of at most `N` bytes, used for names and values.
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
    /// Copies `from`, or returns `None` if it is too long.
    #[must_use]
    pub fn new(from: &[u8]) -> Option<Self> {
        let mut bytes = [0; N];
        bytes.get_mut(..from.len())?.copy_from_slice(from);
        let len = u8::try_from(from.len()).ok()?;
        Some(Self { len, bytes })
    }

    /// Returns the bytes as a slice.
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
    /// Callback data that the lock owner passes in a call and gets back in notices. The lock
    /// manager treats every field except `blocking` as opaque.
    Callback {
        /// The address of the struct in which the owner receives the lock's status.
        status: u64,
        /// The address of the completion callback.
        completion: u64,
        /// The argument for both callbacks.
        argument: u64,
        /// The address of the blocking callback, or 0 to disable blocking notices.
        blocking: u64,
    }
    /// The first request on a connection, which opens a lockspace. The answer contains a token with
    /// which the program attaches a second socket for receiving notices.
    Open {
        /// The protocol version, which must be [`VERSION`].
        version: u32,
        /// How to open the lockspace. 0 fails unless this host has already joined it, 1 joins it,
        /// and 2 joins it but fails if this host is already a member.
        how: u32,
        /// The name of the lockspace.
        name: Name,
    }
    /// A lock or conversion request. The answer contains the lock ID.
    Lock {
        /// The flags, as defined in `libdlm.h`.
        flags: u32,
        /// The numeric mode, starting at 0 for NL.
        mode: u32,
        /// The ID of the lock to convert. Used only with the `CONVERT` flag.
        lock: u32,
        /// The name of the lock. Used only without the `CONVERT` flag.
        name: Name,
        /// The timeout in hundredths of a second. Used only with the `TIMEOUT` flag.
        timeout: u64,
        /// The host-wide number of the lock transaction, or 0 for none.
        transaction: u64,
        /// The callback data to include in notices.
        callback: Callback,
        /// Nonzero if the caller supplied a value block buffer.
        has_value: u8,
        /// The contents of the value block.
        value: Value,
    }
    /// An unlock request. The result in the answer is 1 if a completion notice follows.
    Unlock {
        /// The flags, as defined in `libdlm.h`.
        flags: u32,
        /// The lock ID.
        lock: u32,
        /// The address of the caller's lock status struct, to include in the completion notice.
        status: u64,
        /// The callback argument to include in the notice, or 0 to keep the previous one.
        argument: u64,
        /// Nonzero if the caller supplied a value block buffer.
        has_value: u8,
        /// The contents of the value block.
        value: Value,
    }
    /// A request to release persistent locks whose owner has exited.
    Purge {
        /// The host's node ID, or 0 for this host.
        node: i32,
        /// The process ID, or 0 for all processes.
        process: i32,
    }
    /// A request to leave a lockspace.
    Leave {
        /// Nonzero to leave even if the lockspace contains locks.
        is_forced: u32,
        /// The name of the lockspace.
        name: Name,
    }
    /// A request for the next lockspace on this host, used to enumerate them.
    List {
        /// The protocol version, which must be [`VERSION`].
        version: u32,
        /// The name of the previously returned lockspace.
        after: Name,
    }
    /// Like [`Open`], but the locks belong to a group. This host must have joined the lockspace.
    OpenGroup {
        /// The protocol version, which must be [`VERSION`].
        version: u32,
        /// The number of the group.
        group: u32,
        /// The name of the lockspace.
        name: Name,
    }
    /// An operation on a counter. It may wait for the network, so a socket for the [`Answer`] is
    /// attached. The `name` field of the answer contains the 16 bytes of the counter's value.
    Count {
        /// The operation, as defined in `libdlm.h`.
        operation: u32,
        /// The width of the counter in bits.
        bits: u32,
        /// The operand.
        operand: u128,
        /// The name of the counter within the lockspace.
        name: Name,
    }
    /// The response to a request.
    Answer {
        /// The status, as a [`Code`].
        code: u32,
        /// The result of a successful request.
        result: u64,
        /// The name of the lockspace, for [`List`].
        name: Name,
    }
    /// A notice about a lock.
    Notice {
        /// The lock ID.
        lock: u32,
        /// The [`Code`] of a completion, or 0 for a blocking notice.
        code: u32,
        /// The flags to store in the caller's lock status struct.
        flags: u8,
        /// Nonzero if the notice carries a value block.
        has_value: u8,
        /// The value block.
        value: Value,
        /// The callback data from the call.
        callback: Callback,
    }
}

macro_rules! requests {
    ($(#[$meta:meta])* $enum:ident: $($number:literal $name:ident($type:ty): $about:literal,)*) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $enum {
            $(#[doc = $about] $name($type),)*
        }

        impl $enum {
            /// Encodes the request as a packet.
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

            /// Decodes a packet, or returns `None` if it is malformed.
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
    /// A request from a program to the daemon.
    Request:
    1 Open(Open): "Opens a lockspace.",
    2 Attach(u64): "Makes this socket the notice socket for the connection with the given token.",
    3 Lock(Lock): "Requests or converts a lock.",
    4 Unlock(Unlock): "Releases a lock.",
    5 Purge(Purge): "Releases orphan locks.",
    6 Leave(Leave): "Leaves a lockspace.",
    7 List(List): "Requests the name of the next lockspace.",
    8 Deadlock(u32): "Cancels a lock's pending request and completes it with a deadlock status.",
}

requests! {
    /// A request that the original `libdlm` does not have. An older daemon answers with
    /// [`Code::Invalid`] and closes the connection.
    #[non_exhaustive]
    Extension:
    10 OpenGroup(OpenGroup): "Opens a lockspace as a member of a group.",
    11 Count(Count): "Reads or changes a counter.",
}

macro_rules! packets {
    ($($name:ident)*) => {$(
        impl $name {
            /// Encodes this value as a packet.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::with_capacity(PACKET_MAX);
                self.write(&mut out);
                out
            }

            /// Decodes a packet, or returns `None` if it is malformed.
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
        /// A status code in the protocol. The library maps it to an `errno` value.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $(#[doc = $about] $name = $number,)*
        }

        impl Code {
            /// Returns the code with the given number, if there is one.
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
    Done = 1: "Success: 0.",
    Unlocked = 2: "The lock was released: EUNLOCK.",
    Cancelled = 3: "The request was canceled: ECANCEL.",
    WouldBlock = 4: "The request would block: EAGAIN.",
    TimedOut = 5: "The request timed out: ETIMEDOUT.",
    Deadlock = 6: "The request would deadlock: EDEADLK.",
    Busy = 7: "A request or conversion is pending on the lock, or the lockspace is in use: EBUSY.",
    Invalid = 8: "The arguments are invalid: EINVAL.",
    NotFound = 9: "There is no such lock or lockspace: ENOENT.",
    Exists = 10: "The lockspace already exists: EEXIST.",
    TooMany = 11: "A limit was reached: ENOLCK.",
    NotAllowed = 12: "An access rule denies the request: EACCES.",
    NotConnected = 13: "There is no connection to the cluster, or the lease was lost: ENOTCONN.",
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock() -> Lock {
        Lock {
            flags: 9,
            mode: 5,
            name: Name::new(&[7; 64]).expect("a 64-byte name should fit"),
            callback: Callback {
                argument: u64::MAX,
                ..Callback::default()
            },
            has_value: 1,
            value: Value::new(b"v").expect("the value should fit"),
            ..Lock::default()
        }
    }

    #[test]
    fn packets_round_trip_and_fit_the_size_limit() {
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
    fn malformed_packets_are_rejected() {
        let packet = Request::Lock(lock()).encode();
        for len in 0..packet.len() {
            assert_eq!(Request::decode(&packet[..len]), None, "{len} bytes");
        }
        assert_eq!(Request::decode(&[&packet[..], &[0]].concat()), None);
        // Byte 13 is the length of the name. It comes after the request type, flags, mode and lock
        // ID.
        let mut wrong = packet;
        wrong[13] = 65;
        assert_eq!(Request::decode(&wrong), None);
        assert_eq!(Request::decode(&[99]), None);
        assert_eq!(Name::new(&[0; 65]), None);
    }
}
