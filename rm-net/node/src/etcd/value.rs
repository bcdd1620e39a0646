//! The values stored in etcd. They are JSON objects, so that other tools can read them.
//!
//! ```text
//! .../view                        {"format":1,"epoch":3620160,"founded":3620158,"lease_ms":15000,"members":[
//!                                   {"name":"a","reg":1234,"address":"10.0.0.1:7600","state":"full","weight":1}]}
//! .../members/a/9f..3c-1          {"format":1,"release":2000,"address":"10.0.0.1:7600","weight":1,"lease_ms":15000,"state":"full"}
//! ```
//!
//! * `format` is 1, or 2 in a view whose members exchange promises. A reader rejects a format that
//!   it does not know, and ignores unknown fields.
//! * `release` is the [`Release`] of the record's node. It is absent if the node states none.
//! * A record has `"promises":true` if its node is configured to exchange promises.
//! * A record has `"uncontacted":true` until another machine has opened a session with its node.
//! * A record may have `succeeds`, the run of an earlier process that its node has proved dead, and
//!   `failures`, such as `{"b":2}`, which counts the recent failures of members.
//! * `state` is `full` or `leaving`. In a record, it can also be `left`.
//! * `name` is escaped as in keys. Letters, digits, `.`, `_` and `-` are unchanged, and other bytes
//!   are written as `%XX`.
//! * `reg` is the creation revision of the member's record.
//! * `lease_ms` is the cluster's lease in milliseconds of real time.
//! * A view may have an `origin`, such as `{"run":81985,"epoch":3620158,"former_lease_ms":0}`. It
//!   identifies the view that founded or reset the cluster ([`rm_core::view::Origin`]).
//! * `ancestors` lists the `run` of each origin that the cluster has replaced. An absent list is
//!   empty.

use std::collections::BTreeMap;
use std::time::Duration;

use rm_core::lease::LeaseTerms;
use rm_core::view::{Ancestors, Member, MemberState, View};
use rm_protocol::coordination::{Record, RecordState};
use rm_protocol::session::packet::Release;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::{escape, unescape};
use crate::data_dir::OriginValue;
use crate::error::etcd::CoordinatorError;

/// The format version that this module writes.
pub const FORMAT: u32 = 1;
/// The format of a view whose members exchange promises.
const PROMISES_FORMAT: u32 = 2;
/// Maximum size of a value in bytes. A longer value is treated as damaged, because even a view of
/// 64 members with the longest names and addresses is smaller.
pub const VALUE_BYTES_MAX: usize = 128 * 1024;

#[derive(Serialize, Deserialize)]
struct ViewValue {
    format: u32,
    epoch: u32,
    /// The epoch in which the cluster was founded, or 0 if it is unknown.
    #[serde(default)]
    founded: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<OriginValue>,
    #[serde(default)]
    ancestors: Vec<u64>,
    lease_ms: u64,
    members: Vec<MemberValue>,
}

#[derive(Serialize, Deserialize)]
struct MemberValue {
    name: String,
    reg: u64,
    address: String,
    state: StateValue,
    weight: u32,
}

#[derive(Serialize, Deserialize)]
struct RecordValue {
    format: u32,
    #[serde(default)]
    release: u32,
    address: String,
    weight: u32,
    lease_ms: u64,
    state: StateValue,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    promises: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    uncontacted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    succeeds: Option<u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    failures: BTreeMap<String, u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum StateValue {
    Full,
    Leaving,
    Left,
}

/// Only the `format` field. It is parsed first, because a later format may have different fields.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// Encodes a view as JSON.
#[must_use]
pub fn of_view(view: &View) -> Vec<u8> {
    let members = view.members().iter().map(|member| MemberValue {
        name: escape(&member.name),
        reg: member.reg,
        address: member.address.clone(),
        state: match member.state {
            MemberState::Full => StateValue::Full,
            MemberState::Leaving => StateValue::Leaving,
        },
        weight: member.weight,
    });

    to_json(&ViewValue {
        format: if view.has_promises() {
            PROMISES_FORMAT
        } else {
            FORMAT
        },
        epoch: view.epoch(),
        founded: view.founded(),
        origin: view.origin().map(Into::into),
        ancestors: view.ancestors().runs().to_vec(),
        lease_ms: millis(view.lease()),
        members: members.collect(),
    })
}

/// Decodes a view from JSON.
///
/// # Errors
///
/// Returns a human-readable description if the value is invalid.
pub fn to_view(value: &[u8]) -> Result<View, String> {
    let value: ViewValue = from_json(value, PROMISES_FORMAT)?;

    let member = |member: MemberValue| {
        Ok(Member {
            name: unescape(&member.name)?,
            reg: member.reg,
            address: member.address,
            state: match member.state {
                StateValue::Full => MemberState::Full,
                StateValue::Leaving => MemberState::Leaving,
                StateValue::Left => return Err("a member has the state 'left'".into()),
            },
            weight: member.weight,
        })
    };
    let members = value.members.into_iter().map(member);
    let members = members.collect::<Result<_, String>>()?;

    let lease = Duration::from_millis(value.lease_ms);
    let view = View::new(value.epoch, lease, members).map_err(|error| error.to_string())?;
    let view = view.with_promises(value.format == PROMISES_FORMAT);
    let view = view.with_ancestors(Ancestors::from_iter(value.ancestors));
    let origin = value.origin.map(Into::into);
    Ok(view.founded_in(value.founded).with_origin(origin))
}

/// Encodes a member's record as JSON.
#[must_use]
pub fn of_record(record: &Record) -> Vec<u8> {
    to_json(&RecordValue {
        format: FORMAT,
        release: Release::CURRENT.0,
        address: record.address.clone(),
        weight: record.weight,
        promises: record.wants_promises,
        uncontacted: record.is_uncontacted,
        succeeds: record.succeeds,
        failures: (record.failures.iter())
            .map(|(name, count)| (escape(name), *count))
            .collect(),
        lease_ms: millis(record.lease),
        state: match record.state {
            RecordState::Full => StateValue::Full,
            RecordState::Leaving => StateValue::Leaving,
            RecordState::Left => StateValue::Left,
        },
    })
}

/// Decodes a member's record from JSON.
///
/// # Errors
///
/// Returns a human-readable description if the value is invalid.
pub fn to_record(value: &[u8]) -> Result<Record, String> {
    let value: RecordValue = from_json(value, FORMAT)?;
    let lease = LeaseTerms::new(Duration::from_millis(value.lease_ms));
    let failures = value.failures.into_iter();
    let failures = failures.map(|(name, count)| Ok((unescape(&name)?, count)));
    Ok(Record {
        succeeds: value.succeeds,
        failures: failures.collect::<Result<_, String>>()?,
        address: value.address,
        weight: value.weight,
        wants_promises: value.promises,
        is_uncontacted: value.uncontacted,
        lease: lease.map_err(|error| error.to_string())?,
        state: match value.state {
            StateValue::Full => RecordState::Full,
            StateValue::Leaving => RecordState::Leaving,
            StateValue::Left => RecordState::Left,
        },
    })
}

/// Checks that `lease` can be stored without rounding.
pub(super) fn check_lease(lease: LeaseTerms) -> Result<(), CoordinatorError> {
    let length = lease.length();
    match length.subsec_nanos() % 1_000_000 {
        0 => Ok(()),
        _ => Err(CoordinatorError::LeaseGrain(length)),
    }
}

fn millis(lease: LeaseTerms) -> u64 {
    // No lease is longer than an hour.
    u64::try_from(lease.length().as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers always serialize")
}

pub(super) fn from_json<T: DeserializeOwned>(value: &[u8], newest: u32) -> Result<T, String> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!("it is too large ({} bytes)", value.len()));
    }
    let format: Format = serde_json::from_slice(value).map_err(|error| error.to_string())?;
    if !(FORMAT..=newest).contains(&format.format) {
        let format = format.format;
        return Err(format!(
            "its format is {format}, but this version supports formats up to {newest}"
        ));
    }
    serde_json::from_slice(value).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view() -> View {
        let member = |name: &[u8], reg, state| Member {
            name: name.to_vec(),
            reg,
            address: "10.0.0.1:7600".into(),
            state,
            weight: 3,
        };
        let members = vec![
            member(b"a", 7, MemberState::Full),
            member(b"b/\xff", 9, MemberState::Leaving),
        ];
        let view = View::new(5, Duration::from_secs(15), members);
        view.expect("a view").founded_in(3)
    }

    #[test]
    fn view_round_trips() {
        for runs in [vec![], vec![u64::MAX, 7]] {
            let view = view().with_ancestors(Ancestors::from_iter(runs));
            assert_eq!(to_view(&of_view(&view)), Ok(view));
        }
    }

    #[test]
    fn ancestors_of_release_f89978a2_are_read_and_written_unchanged() {
        let stored =
            br#"{"format":1,"epoch":5,"founded":3,"ancestors":[4],"lease_ms":15000,"members":[]}"#;
        assert_eq!(of_view(&to_view(stored).expect("a view")), stored);
    }

    #[test]
    fn view_with_promises_has_format_2() {
        let view = view().with_promises(true);
        assert!(of_view(&view).starts_with(br#"{"format":2,"#));
        assert_eq!(to_view(&of_view(&view)), Ok(view));
    }

    #[test]
    fn view_with_promises_of_release_6f68bc45_only_gains_its_ancestors() {
        let text = r#"{"format":2,"epoch":3676730,"founded":3676729,"origin":{"run":14450357345637406635,"epoch":3676729,"former_lease_ms":0},"lease_ms":15000,"members":[{"name":"a","reg":3,"address":"127.0.0.1:33073","state":"full","weight":1},{"name":"b","reg":6,"address":"127.0.0.1:34363","state":"full","weight":1}]}"#;
        let view = to_view(text.as_bytes()).expect("a view");
        assert_eq!(view.members().len(), 2);
        let written = String::from_utf8(of_view(&view)).expect("text");
        assert_eq!(written.replace(r#""ancestors":[],"#, ""), text);
    }

    #[test]
    fn values_of_release_87b2c61e_are_read() {
        let view = br#"{"format":1,"epoch":3688229,"founded":3688228,"origin":{"run":4959504757057465513,"epoch":3688228,"former_lease_ms":0},"ancestors":[],"lease_ms":6000,"members":[{"name":"a","reg":2,"address":"127.0.0.1:35395","state":"full","weight":1},{"name":"b","reg":5,"address":"127.0.0.1:45039","state":"full","weight":1}]}"#;
        assert_eq!(of_view(&to_view(view).expect("a view")), view);

        let record =
            br#"{"format":1,"address":"127.0.0.1:35395","weight":1,"lease_ms":6000,"state":"full"}"#;
        let record = to_record(record).expect("a record");
        assert_eq!(record.address, "127.0.0.1:35395");
        assert!(!record.is_uncontacted);
    }

    #[test]
    fn values_of_release_6af93703_are_read() {
        let view = br#"{"format":1,"epoch":3694809,"founded":3694808,"origin":{"run":5990713827193023478,"epoch":3694808,"former_lease_ms":0},"ancestors":[],"lease_ms":6000,"members":[{"name":"a","reg":5,"address":"127.0.0.1:42687","state":"full","weight":1},{"name":"b","reg":2,"address":"127.0.0.1:33895","state":"full","weight":1}]}"#;
        assert_eq!(of_view(&to_view(view).expect("a view")), view);

        let record = r#"{"format":1,"release":2000,"address":"127.0.0.1:42687","weight":1,"lease_ms":6000,"state":"full"}"#;
        let written = of_record(&to_record(record.as_bytes()).expect("a record"));
        let expected = record.replace(":2000,", &format!(":{},", Release::CURRENT.0));
        assert_eq!(written, expected.as_bytes());
    }

    #[test]
    fn record_round_trips() {
        for state in [RecordState::Full, RecordState::Leaving, RecordState::Left] {
            let record = Record {
                address: "10.0.0.1:7600".into(),
                weight: 2,
                wants_promises: state == RecordState::Full,
                is_uncontacted: state == RecordState::Leaving,
                succeeds: Some(u64::MAX),
                failures: [(b"b/\xff".to_vec(), 2)].into(),
                lease: LeaseTerms::default(),
                state,
            };
            let value = of_record(&record);
            assert_eq!(to_record(&value), Ok(record));

            let value: serde_json::Value = serde_json::from_slice(&value).expect("JSON");
            assert_eq!(value["release"], Release::CURRENT.0);
        }
    }

    #[test]
    fn encoding_matches_the_documentation() {
        let text = String::from_utf8(of_view(&view())).expect("text");
        let expected = r#"{"format":1,"epoch":5,"founded":3,"ancestors":[],"lease_ms":15000,"members":[{"name":"a","reg":7,"address":"10.0.0.1:7600","state":"full","weight":3},{"name":"b%2F%FF","reg":9,"address":"10.0.0.1:7600","state":"leaving","weight":3}]}"#;
        assert_eq!(text, expected);
    }

    #[test]
    fn unknown_fields_are_ignored() {
        let text = r#"{"format":1,"later":[1],"epoch":5,"lease_ms":15000,"members":[]}"#;
        assert_eq!(to_view(text.as_bytes()).map(|view| view.epoch()), Ok(5));
    }

    #[test]
    fn damaged_and_newer_values_are_rejected_with_a_description() {
        let bad = [
            (r#"{"format":3}"#, "its format is 3"),
            (r#"{"format":1}"#, "missing field"),
            ("", "EOF"),
            ("\u{0}\u{1}", "expected value"),
            (
                r#"{"format":1,"epoch":5,"lease_ms":1,"members":[]}"#,
                "lease",
            ),
            (
                r#"{"format":1,"epoch":5,"lease_ms":15000,"members":[{"name":"","reg":1,"address":"x","state":"full","weight":1}]}"#,
                "name",
            ),
            (
                r#"{"format":1,"epoch":5,"lease_ms":15000,"members":[{"name":"%zz","reg":1,"address":"x","state":"full","weight":1}]}"#,
                "%zz",
            ),
        ];
        for (text, expected) in bad {
            let error = to_view(text.as_bytes()).expect_err("refused");
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
