//! The demo's volumes. A snapshot takes a read lock on its source volume, and deletion takes the
//! write lock.
//!
//! The demo models a volume service, in which many snapshots may copy a volume concurrently, and
//! deletion must wait until the last copy has finished. Here a volume is a file with a checksum.
//! Deletion truncates, removes and recreates the file, with pauses in between. A snapshot must see
//! the same valid file before and after copying.

use std::path::{Path, PathBuf};
use std::{fs, io};

use xxhash_rust::xxh3::xxh3_64;

use super::tally::DemoFault;
use super::{check_fence, pause, write_in_steps};

/// The number of volumes.
pub(super) const VOLUMES: usize = 4;

const BODY_BYTES: usize = 16 * 1_024;
/// Size of the header, which holds the generation, the fencing token and a checksum of the rest of
/// the file.
const HEADER_BYTES: usize = 24;

/// Returns the name of a volume's lock.
pub(super) fn lock_name(volume: usize) -> String {
    format!("demo/volume/{volume}")
}

/// Creates all volumes with their initial contents.
pub(super) fn found(dir: &Path) -> io::Result<()> {
    (0..VOLUMES).try_for_each(|volume| fs::write(path(dir, volume), image(1, 0)))
}

/// Copies `volume` to a file called `snapshot`, validates the source and the copy, and removes the
/// copy.
pub(super) async fn create_snapshot(
    dir: &Path,
    volume: usize,
    snapshot: &str,
    fence: Option<u64>,
) -> Result<(), DemoFault> {
    let source = path(dir, volume);
    let before = load(&source)?;
    let copy = dir.join(snapshot);
    write_in_steps(&copy, &before.bytes)
        .await
        .map_err(|error| unusable(&copy, &error))?;
    let (after, copied) = (load(&source)?, load(&copy)?);
    fs::remove_file(&copy).map_err(|error| unusable(&copy, &error))?;
    if after.bytes != before.bytes || copied.bytes != before.bytes {
        let what = format!("volume {volume} changed while it was copied");
        return Err(DemoFault::Violation(what));
    }
    check_fence(&format!("volume {volume}"), before.fence, fence)
}

/// Deletes `volume` and recreates it with the next generation number.
pub(super) async fn delete(dir: &Path, volume: usize, fence: Option<u64>) -> Result<(), DemoFault> {
    let path = path(dir, volume);
    let old = load(&path)?;
    check_fence(&format!("volume {volume}"), old.fence, fence)?;
    let new = image(old.generation + 1, fence.unwrap_or(old.fence));
    let replaced = async {
        let file = fs::OpenOptions::new().write(true).open(&path)?;
        file.set_len(old.bytes.len() as u64 / 2)?;
        pause().await;
        fs::remove_file(&path)?;
        pause().await;
        write_in_steps(&path, &new).await
    };
    replaced.await.map_err(|error| unusable(&path, &error))
}

/// The validated contents of a volume file.
#[derive(Debug)]
struct Image {
    bytes: Vec<u8>,
    generation: u64,
    fence: u64,
}

fn load(path: &Path) -> Result<Image, DemoFault> {
    let bytes = fs::read(path).map_err(|error| unusable(path, &error))?;
    parse(bytes).ok_or_else(|| DemoFault::Violation(format!("{} is half deleted", name(path))))
}

fn parse(bytes: Vec<u8>) -> Option<Image> {
    let number = |at: usize| {
        let bytes = bytes.get(at..at + 8)?;
        Some(u64::from_le_bytes(bytes.try_into().ok()?))
    };
    let (generation, fence, sum) = (number(0)?, number(8)?, number(16)?);
    let image = Image {
        generation,
        fence,
        bytes,
    };
    (image.bytes.len() == HEADER_BYTES + BODY_BYTES && sum == checksum(&image.bytes))
        .then_some(image)
}

/// Returns the contents of a volume, which differ in each generation.
fn image(generation: u64, fence: u64) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_BYTES + BODY_BYTES];
    bytes[..8].copy_from_slice(&generation.to_le_bytes());
    bytes[8..16].copy_from_slice(&fence.to_le_bytes());
    fastrand::Rng::with_seed(generation).fill(&mut bytes[HEADER_BYTES..]);
    let sum = checksum(&bytes);
    bytes[16..HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
    bytes
}

/// Computes the checksum of everything except the checksum field.
fn checksum(bytes: &[u8]) -> u64 {
    xxh3_64(&bytes[..16]) ^ xxh3_64(&bytes[HEADER_BYTES..]).rotate_left(1)
}

/// Classifies an I/O error. A missing file was deleted concurrently, which is a violation. Any
/// other error is a failure.
fn unusable(path: &Path, error: &io::Error) -> DemoFault {
    let what = format!("{}: {error}", name(path));
    match error.kind() {
        io::ErrorKind::NotFound => DemoFault::Violation(what),
        _ => DemoFault::Failure(what),
    }
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().display().to_string()
}

fn path(dir: &Path, volume: usize) -> PathBuf {
    dir.join(format!("volume-{volume}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_round_trips() {
        let image = parse(image(3, 7)).unwrap();
        assert_eq!((image.generation, image.fence), (3, 7));
    }

    #[test]
    fn truncated_or_modified_volume_is_detected() {
        let whole = image(3, 7);
        assert!(parse(whole[..whole.len() / 2].to_vec()).is_none());
        assert!(parse(Vec::new()).is_none());
        for at in [0, 8, 16, HEADER_BYTES, whole.len() - 1] {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert!(parse(changed).is_none(), "changed at {at}");
        }
    }

    #[test]
    fn generations_differ() {
        assert_ne!(image(1, 0)[HEADER_BYTES..], image(2, 0)[HEADER_BYTES..]);
    }
}
