//! The frames of a channel of forwarded appends.

use crate::channel::frame::{self, Frame, Frames};
use bytes::Bytes;

/// Decodes arbitrary bytes. The result must not depend on the chunks, and must survive being encoded again.
pub fn check(input: &[u8]) {
    let whole = split(input, input.len().max(1));
    assert_eq!(format!("{whole:?}"), format!("{:?}", split(input, 7)));
    for frame in whole {
        let (start, headers, body) = match (frame.request(), frame.response()) {
            (_, Ok(it)) => (it.status().as_str().to_owned(), it.headers().clone(), it.into_body()),
            (Ok(it), _) => {
                let target = it.uri().path_and_query().map_or("/", |target| target.as_str());
                (target.to_owned(), it.headers().clone(), it.into_body())
            }
            _ => continue,
        };
        let mut bytes = Vec::new();
        frame::put(&mut bytes, frame.id, &start, &headers, &body);
        let again = split(&bytes, bytes.len()).pop().unwrap();
        let request = again.request().map(|it| (it.headers().clone(), it.into_body()));
        let decoded = request.or_else(|_| again.response().map(|it| (it.headers().clone(), it.into_body())));
        assert_eq!((again.id, decoded), (frame.id, Ok((headers, body))));
    }
}

/// The frames before the first error.
fn split(input: &[u8], chunk: usize) -> Vec<Frame> {
    let mut frames = Frames::default();
    let mut all = Vec::new();
    for chunk in input.chunks(chunk) {
        frames.push(Bytes::copy_from_slice(chunk));
        all.extend(std::iter::from_fn(|| frames.pop().ok()?));
    }
    all
}
