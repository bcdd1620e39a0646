//! Reads the body of a request, within limits on its size and time.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use tokio::time::timeout;

use super::REQUEST_TIME;

/// How long to discard a refused body. A client that sends its whole body before it reads would
/// otherwise see a broken connection instead of the response.
const DISCARD_TIME: Duration = Duration::from_secs(1);

/// The reason why a body was not read.
#[derive(Clone, Copy, Debug)]
pub(super) enum BodyError {
    TooLong,
    Incomplete,
}

/// Reads a body of at most `bytes_max` bytes. Fails immediately if the declared length is greater.
pub(super) async fn read(mut body: Incoming, bytes_max: usize) -> Result<Bytes, BodyError> {
    if body.size_hint().lower() > bytes_max as u64 {
        let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
        tokio::spawn(timeout(DISCARD_TIME, discard));
        return Err(BodyError::TooLong);
    }

    match timeout(REQUEST_TIME, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(BodyError::TooLong),
        Ok(Err(_)) | Err(_) => Err(BodyError::Incomplete),
    }
}
