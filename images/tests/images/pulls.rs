//! Pulls from a registry that asks for logins, redirects, moves its tag, lies or stalls.

use crate::mock_registry::{Registry, Request, reply, serve};
use crate::support::{Image, assert_fails, descriptor, index, node, noise, tar};
use pgstead_images::{Deadlines, Digest, Progress, host_architecture};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The header for `user` with the password `secret`.
const BASIC: &str = "Basic dXNlcjpzZWNyZXQ=";

fn image() -> Image {
    Image::of(&[tar().file("a", "a").end(), tar().file("b", noise(1, 4096)).end()])
}

fn for_platform(manifest: &[u8], os: &str, architecture: &str) -> Value {
    let mut entry = descriptor(manifest);
    entry["platform"] = json!({ "os": os, "architecture": architecture });
    entry
}

#[tokio::test]
async fn a_token_is_fetched_once_and_never_follows_a_redirect() {
    let storage = Registry::start(|request| serve(&image(), request)).await;
    let location = format!("location: https://{}", storage.address);
    let registry = Registry::start(move |request| match (request.path.as_str(), request.authorization.as_deref()) {
        ("/token?service=mock&scope=repository%3Ateam%2Fpg%3Apull", Some(BASIC)) => {
            reply(200, "", br#"{"access_token":"t0"}"#)
        }
        (path, Some("Bearer t0")) if path.contains("/blobs/") => reply(307, &format!("{location}{path}"), b""),
        (_, Some("Bearer t0")) => serve(&image(), request),
        _ => reply(
            401,
            &format!(r#"www-authenticate: Bearer realm="https://{}/token",service="mock""#, request.host),
            b"",
        ),
    })
    .await;
    assert_eq!(registry.pull(&node(), Some("secret")).await.unwrap().digest, Digest::of(&image().manifest));
    assert_eq!((registry.count("pull"), storage.count("")), (1, 3));
    assert!(storage.requests.lock().unwrap().iter().all(|request| request.authorization.is_none()));
    assert_fails(registry.pull(&node(), Some("wrong")).await, "LoginRefused");
}

#[tokio::test]
async fn an_unavailable_server_is_asked_again_three_times() {
    let has_failed = AtomicBool::new(false);
    let flaky = Registry::start(move |request| {
        let fails = request.path.contains("/blobs/") && !has_failed.swap(true, Ordering::Relaxed);
        if fails { reply(503, "", b"") } else { serve(&image(), request) }
    })
    .await;
    flaky.pull(&node(), None).await.unwrap();
    let down = Registry::start(|_| reply(503, "", b"")).await;
    assert_fails(down.pull(&node(), None).await, "Status");
    assert_eq!(down.count(""), 4);
}

#[tokio::test]
async fn a_vanity_name_leads_to_a_registry_that_gets_no_login() {
    let real = Registry::start(|request| match (request.path.as_str(), request.authorization.as_deref()) {
        ("/token?scope=repository%3Ateam%2Fpg%3Apull", None) => reply(200, "", br#"{"token":"t0"}"#),
        (_, Some("Bearer t0")) => serve(&image(), request),
        _ => reply(401, &format!(r#"www-authenticate: Bearer realm="https://{}/token""#, request.host), b""),
    })
    .await;
    let location = format!("location: https://{}", real.address);
    let vanity = Registry::start(move |request| reply(307, &format!("{location}{}", request.path), b"")).await;
    assert_eq!(vanity.pull(&node(), Some("secret")).await.unwrap().digest, Digest::of(&image().manifest));
    assert!(real.requests.lock().unwrap().iter().all(|request| request.authorization.as_deref() != Some(BASIC)));
}

#[tokio::test]
async fn a_refused_login_is_not_repeated_in_the_error() {
    let registry = Registry::start(|request| match request.authorization.as_deref() {
        Some(BASIC) => serve(&image(), request),
        _ => reply(401, "www-authenticate: Basic realm=\"x\"", b"hunter2 is wrong"),
    })
    .await;
    registry.pull(&node(), Some("secret")).await.unwrap();
    assert_fails(registry.pull(&node(), None).await, "LoginRequired");
    let error = format!("{:?}", registry.pull(&node(), Some("hunter2")).await.unwrap_err());
    assert!(error.starts_with("LoginRefused") && !error.contains("hunter2"), "{error}");
}

#[tokio::test]
async fn plain_http_endless_redirects_and_bad_documents_are_refused() {
    type Answer = fn(&Request) -> Vec<u8>;
    let cases: [(Answer, &str); 6] = [
        (|request| reply(302, &format!("location: http://{}/", request.host), b""), "NotHttps"),
        (
            |request| reply(401, &format!("www-authenticate: Bearer realm=\"http://{}/\"", request.host), b""),
            "NotHttps",
        ),
        (|_| reply(302, "location: /again", b""), "TooManyRedirects"),
        (|_| reply(200, "", &vec![b' '; 5 << 20]), "DocumentTooLarge"),
        (|_| reply(200, "", &image().manifest), "WrongDigest"),
        (
            |_| {
                reply(200, "", &index(&[for_platform(b"a", "linux", "mips"), for_platform(b"b", "unknown", "unknown")]))
            },
            "[\"linux/mips\"]",
        ),
    ];
    for (answer, expected) in cases {
        assert_fails(Registry::start(answer).await.pull(&node(), None).await, expected);
    }
}

#[tokio::test]
async fn a_tag_that_moves_during_the_pull_is_read_once() {
    let has_moved = AtomicBool::new(false);
    let registry = Registry::start(move |request| match request.path.ends_with("/17") {
        true if has_moved.swap(true, Ordering::SeqCst) => serve(&Image::of(&[tar().end()]), request),
        true => {
            let ours = for_platform(&image().manifest, "linux", host_architecture());
            reply(200, "", &index(&[for_platform(b"a", "windows", host_architecture()), ours]))
        }
        false => serve(&image(), request),
    })
    .await;
    assert_eq!(registry.pull(&node(), None).await.unwrap().digest, Digest::of(&image().manifest));
    assert_eq!(registry.count("/17"), 1);
}

#[tokio::test]
async fn a_blob_with_another_digest_is_not_stored() {
    let mut blob = image().blobs.remove(0);
    let name = Digest::of(&blob).hex();
    // This byte is gzip's timestamp, so the diff_id still matches.
    blob[4] ^= 1;
    let answer = move |request: &Request| {
        if request.path.ends_with(&name) { reply(200, "", &blob) } else { serve(&image(), request) }
    };
    let node = node();
    assert_fails(Registry::start(answer).await.pull(&node, None).await, "WrongDigest");
    assert_eq!(node.count("layers"), 0);
}

#[tokio::test]
async fn a_stalled_pull_fails_and_the_next_fetches_only_the_rest() {
    let names: Vec<_> = image().blobs.iter().map(|blob| Digest::of(blob).hex()).collect();
    let (upper, has_stalled) = (names[1].clone(), AtomicBool::new(false));
    let registry = Registry::start(move |request| {
        let mut answer = serve(&image(), request);
        if request.path.ends_with(&upper) && !has_stalled.swap(true, Ordering::SeqCst) {
            answer.truncate(1000);
        }
        answer
    })
    .await;
    let (node, progress) = (node(), Progress::new());
    let short = Deadlines { stall: Duration::from_secs(2), ..Deadlines::default() };
    assert_fails(registry.pull_with(&node, None, &Progress::new(), short).await, "Stalled");
    assert_eq!((node.count("layers"), node.count("tmp")), (1, 0));
    registry.pull_with(&node, None, &progress, Deadlines::default()).await.unwrap();
    assert_eq!((registry.count(&names[0]), registry.count(&names[1])), (1, 2));
    assert_eq!(progress.done_bytes(), progress.total_bytes());
}

#[tokio::test]
async fn a_cancel_ends_a_pull_that_waits_for_the_registry() {
    let progress = Progress::new();
    let shared = progress.clone();
    let registry = Registry::start(move |_| {
        shared.cancel();
        Vec::new()
    })
    .await;
    assert_fails(registry.pull_with(&node(), None, &progress, Deadlines::default()).await, "Cancelled");
}
