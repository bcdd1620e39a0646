//! The conditions under which the services are compared.
//!
//! Busy loops and proxies are separate processes, so their CPU time is not charged to a service.

use std::thread;
use std::time::Duration;

use clap::ValueEnum;
use rm_bench::baseline;

use crate::helper::{Helper, Role};
use crate::peer::failed;

/// The bare round-trip time of [`Setting::Delayed`].
const ROUND_TRIP: Duration = Duration::from_micros(500);
/// Number of times that the proxy's delay is measured and corrected.
const CALIBRATIONS: u32 = 2;
/// Number of round trips in one measurement.
const ROUND_TRIPS: usize = 400;

/// The load on the machine, and the link between the clients and their server.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Setting {
    /// Loopback, with no other load
    Idle,
    /// Loopback, with one busy loop per CPU
    Busy,
    /// A proxy with a round trip of 500 µs, with no other load
    Delayed,
}

impl Setting {
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Idle => "Idle CPUs",
            Self::Busy => "Busy CPUs",
            Self::Delayed => "500 µs network round trip",
        }
    }

    /// Starts the setting's busy loops, which run until they are dropped.
    pub(crate) fn load(self) -> Result<Vec<Helper>, String> {
        let loops = match self {
            Self::Busy => thread::available_parallelism().map_or(1, Into::into),
            Self::Idle | Self::Delayed => 0,
        };
        (0..loops)
            .map(|_| Ok(Helper::start::<()>(&Role::BusyLoop)?.0))
            .collect()
    }

    /// Returns the setting's link. The proxy's own latency is subtracted from its delay.
    pub(crate) fn link(self) -> Result<Link, String> {
        if self != Self::Delayed {
            return Ok(Link::Direct);
        }
        let mut each_way = ROUND_TRIP / 2;
        for _ in 0..CALIBRATIONS {
            let measured = Link::Proxy { each_way }.round_trip()?;
            each_way = (each_way + ROUND_TRIP / 2).saturating_sub(measured / 2);
        }
        Ok(Link::Proxy { each_way })
    }
}

/// The path from a client to its server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Link {
    Direct,
    Proxy { each_way: Duration },
}

impl Link {
    /// Returns the proxy, if any, and the port through which clients reach the server at `port`.
    pub(crate) fn open(self, port: u16) -> Result<(Option<Helper>, u16), String> {
        match self {
            Self::Direct => Ok((None, port)),
            Self::Proxy { each_way } => {
                let (proxy, port) = Helper::start(&Role::Proxy { port, each_way })?;
                Ok((Some(proxy), port))
            }
        }
    }

    /// Measures the median round-trip time to an echo thread over this link.
    pub(crate) fn round_trip(self) -> Result<Duration, String> {
        let echo = baseline::echo_server().map_err(failed("cannot start the echo thread"))?;
        let (_proxy, port) = self.open(echo.port())?;
        baseline::round_trip(&format!("127.0.0.1:{port}"), b"hello", ROUND_TRIPS)
            .map_err(failed("cannot measure the round-trip time"))
    }
}
