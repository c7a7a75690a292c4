use super::*;
use crate::body::BoxError;
use bytes::Bytes;
use http::Request;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::io::{self, Read};

fn one_encoder() -> Compression {
    Compression::new(headwater_node_env::sim::World::new(1).env("n1"), ENCODER_BYTES)
}

fn accepting(coding: &str) -> request::Parts {
    Request::get("/a").header("accept-encoding", coding).body(()).unwrap().into_parts().0
}

fn text(length: usize) -> Vec<u8> {
    (0..).flat_map(|n: u32| format!("line {n}\n").into_bytes()).take(length).collect()
}

fn response(text: &[u8], frame_bytes: usize, error: Option<BoxError>) -> Response<Body> {
    let frames = text.chunks(frame_bytes).map(|chunk| Ok(Frame::data(Bytes::copy_from_slice(chunk))));
    let frames: Vec<_> = frames.chain(error.map(Err)).collect();
    let body = Body::Stream(StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync());
    Response::builder().header("content-length", text.len()).header("etag", "\"1\"").body(body).unwrap()
}

fn decode(coding: &str, bytes: &[u8]) -> io::Result<Vec<u8>> {
    if coding == "zstd" {
        return zstd::decode_all(bytes);
    }
    let mut decoded = Vec::new();
    flate2::read::GzDecoder::new(bytes).read_to_end(&mut decoded)?;
    Ok(decoded)
}

#[tokio::test]
async fn bodies_round_trip_for_any_frame_size() {
    let compression = one_encoder();
    for coding in ["gzip", "zstd"] {
        for (length, frame_bytes) in [(1024, 1), (50_000, 7), (128 << 10, 1000), (1_100_000, 300_000)] {
            let text = text(length);
            let response =
                compression.negotiate(&accepting(coding), response(&text, frame_bytes, None), |it| it);
            assert_eq!(response.headers()["content-encoding"], coding);
            assert!(!response.headers().contains_key("content-length"));
            let bytes = response.into_body().collect().await.unwrap().to_bytes();
            assert!(bytes.len() < length / 2, "{} of {length}", bytes.len());
            assert!(decode(coding, &bytes).unwrap() == text);
        }
    }
}

#[tokio::test]
async fn a_failed_read_aborts_the_body_without_a_trailer() {
    for coding in ["gzip", "zstd"] {
        let failing = response(&text(400_000), 1000, Some("store failed".into()));
        let mut body = one_encoder().negotiate(&accepting(coding), failing, |it| it).into_body();
        let mut received = Vec::new();
        while let Ok(frame) = body.frame().await.expect("the body must fail before it ends") {
            received.extend_from_slice(frame.data_ref().unwrap());
        }
        assert!(!received.is_empty() && decode(coding, &received).is_err());
    }
}

#[tokio::test]
async fn responses_are_uncompressed_while_all_encoders_are_in_use() {
    let compression = one_encoder();
    let get = || compression.negotiate(&accepting("gzip"), response(&text(2000), 2000, None), |it| it);
    let first = get();
    let second = get();
    assert!(!second.headers().contains_key("content-encoding"));
    assert_eq!(second.headers()["etag"], "\"1\"");
    assert_eq!(second.into_body().collect().await.unwrap().to_bytes(), text(2000));
    drop(first);
    assert_eq!(get().headers()["etag"], "W/\"1:gzip\"");
}

#[tokio::test]
async fn bytes_that_cannot_be_compressed_round_trip() {
    let compression = one_encoder();
    let mut noise = vec![0; 300_000];
    compression.env.entropy.fill(&mut noise);
    let response = compression.negotiate(&accepting("gzip"), response(&noise, 1000, None), |it| it);
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    assert!(decode("gzip", &bytes).unwrap() == noise);
}
