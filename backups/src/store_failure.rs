//! Turns an error of `object_store` into one sentence with its cause and its remedy.
//!
//! The library keeps its error types private, so their texts are read. An answer's XML is never shown: it may repeat a session token.

use crate::bucket::conditional_writes::NoConditionalWrites;
use crate::bucket::host_key::NoKey;
use crate::error::Error;
use rustix::io::Errno;
use std::error::Error as StdError;

/// Of a store's own words, which may be a whole page.
const WHY_CHARS_MAX: usize = 500;
const MESSAGE_CHARS_MAX: usize = 200;
const MAKE_ROOM: &str = "the store is full; enlarge it, or make room with `pgstead backup remove`";

/// An error response. All three services give the same elements.
pub struct Answer {
    /// Such as `403 Forbidden`.
    status: String,
    pub code: String,
    message: String,
}

impl Answer {
    pub fn of(error: &object_store::Error) -> Option<Self> {
        let text = error.to_string();
        let (status, body) = text.split_once("non-2xx status code: ")?.1.split_once(':')?;
        Some(Self::parse(status, body))
    }

    fn parse(status: &str, body: &str) -> Self {
        let element = |name: &str| -> String {
            let inner = body.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
            // Azure adds lines with the request's id and time.
            let line = inner.and_then(|inner| inner.trim().lines().next()).unwrap_or_default();
            line.trim().trim_end_matches('.').chars().take(MESSAGE_CHARS_MAX).collect()
        };
        Self { status: status.to_string(), code: element("Code"), message: element("Message") }
    }

    /// A 403 with another code may be about the key or the clock, or come from a proxy. That proves nothing about the right to
    /// delete. Readers rule those causes out by reading `FORMAT`.
    fn is_denial(&self, doing: &str) -> bool {
        let lacks_right = matches!(self.code.as_str(), "AccessDenied" | "AuthorizationPermissionMismatch");
        (self.status.starts_with("403") && (doing == "read" || lacks_right))
            || (doing == "read" && matches!(self.code.as_str(), "BlobArchived" | "BlobBeingRehydrated"))
    }

    fn remedy(&self) -> &'static str {
        match self.code.as_str() {
            "SignatureDoesNotMatch" => "check the secret access key",
            "InvalidAccessKeyId" => "check the access key id; a temporary key also needs its session token",
            "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => {
                "give a new key with `pgstead repository update`, or renew the credentials file on the hosts"
            }
            "RequestTimeTooSkewed" => "set the clock of this host",
            "NoSuchBucket" => "check the bucket's name and the endpoint, or create the bucket",
            "AuthorizationHeaderMalformed" | "PermanentRedirect" => "check --region",
            "VirtualHostDomainRequired" | "PathStyleDomainForbidden" | "SecondLevelDomainForbidden" => {
                "add the repository with --virtual-hosted"
            }
            "AccessDenied" => "check the rights of the access key, and the bucket's policy",
            "ContainerNotFound" => "check the container's name and the endpoint, or create the container",
            "AuthenticationFailed" | "InvalidAuthenticationInfo" | "AuthenticationRequired" => {
                "check that the key or token is right and has not expired, and check the clock of this host"
            }
            "AuthorizationPermissionMismatch" => "check the permissions of the SAS token, or the identity's role",
            "AuthorizationFailure" => "check that the key has not expired, and that the account admits this host",
            "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold" | "RetentionPolicyNotMet" => {
                "the store's lock forbids this; use a key that cannot delete, with --append-only"
            }
            "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => {
                "the object is archived; restore it in the store, and change the life-cycle rule"
            }
            "QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded" => MAKE_ROOM,
            _ if self.status.starts_with("507") => MAKE_ROOM,
            _ if self.status.starts_with('5') => "check the store and its log",
            _ => "check the endpoint, the access key and its rights",
        }
    }

    fn explained(&self, remedy: &str) -> String {
        let details: Vec<&str> =
            [&self.code, &self.message].into_iter().map(String::as_str).filter(|text| !text.is_empty()).collect();
        let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(": ")) };
        format!("the store answered {}{details}; {remedy}", self.status)
    }
}

pub fn failure(doing: &'static str, name: &str, error: object_store::Error) -> Error {
    let causes = || std::iter::successors(Some(&error as &(dyn StdError + 'static)), |&cause| cause.source());
    if let Some(refusal) = causes().find_map(|cause| cause.downcast_ref::<NoConditionalWrites>()) {
        let answer = Answer::parse("501 Not Implemented", refusal.body.expose());
        return Error::Refused(answer.explained("use a store with conditional writes (If-None-Match)"));
    }
    let errno = causes().find_map(|cause| Errno::from_io_error(cause.downcast_ref()?));
    let (why, is_denial) = match (causes().find_map(|cause| cause.downcast_ref::<NoKey>()), Answer::of(&error)) {
        (Some(no_key), _) => (no_key.to_string(), false),
        (None, Some(answer)) => (answer.explained(answer.remedy()), answer.is_denial(doing)),
        (None, None) => {
            let root = causes().last().map(ToString::to_string).unwrap_or_default();
            let is_forbidden = matches!(
                (&error, errno),
                (object_store::Error::Generic { store: "LocalFileSystem", .. }, Some(Errno::ACCESS | Errno::PERM))
            );
            (explain(&error.to_string(), &root, errno), is_forbidden && matches!(doing, "read" | "delete"))
        }
    };
    let name = name.to_string();
    if is_denial { Error::Denied { doing, name, why } } else { Error::Store { doing, name, why } }
}

/// For errors of the file system, the network and TLS.
fn explain(whole: &str, root: &str, errno: Option<Errno>) -> String {
    let shortened = |text: &str| text.chars().take(WHY_CHARS_MAX).collect::<String>();
    let (whole, root) = (shortened(whole), shortened(root));
    match errno {
        Some(Errno::NOSPC | Errno::DQUOT) => format!("{root}; {MAKE_ROOM}"),
        // The library publishes a new file with link(2), and reports its failure as that of a rename.
        Some(Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS) if whole.contains("Unable to rename file") => {
            format!("the file system refuses a hard link ({root}); use a share with hard links, or a bucket")
        }
        _ if root.contains("invalid peer certificate") => format!(
            "the store's certificate is refused ({root}); give its CA, or the self-signed certificate itself, with --ca-file. A CA's certificate for the store must name the endpoint's host"
        ),
        _ if root.contains("timed out") || root.contains("deadline has elapsed") => {
            "the store did not answer in time; check the store, and the network between it and this host".into()
        }
        _ if whole.contains("redirect without LOCATION") => "the store redirects the request; check --region".into(),
        _ => {
            let cause = if whole.contains(&root) { String::new() } else { format!(": {root}") };
            format!("{whole}{cause}; check that the store is reachable and allows this")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_without_hard_links_is_named() {
        let (errno, whole) =
            (Errno::PERM, "Generic LocalFileSystem error: Unable to rename file: Operation not permitted");
        assert!(explain(whole, &errno.to_string(), Some(errno)).contains("hard links"));
    }
}
