//! The first message in a tunnel: JSON after its length. Gateways of different builds read it, so it only ever gains fields and variants.

use crate::connections::client::Encryption;
use pgstead_types::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt};

/// A cancel with the longest secret takes about 1 KiB.
const BYTES_MAX: usize = 4096;

/// The cluster and the access are those of the dialled port, as for any client. So an old directory cannot lead to a replaced cluster.
/// It has no `Debug`, because a cancel holds a key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Header {
    /// The client's bytes follow. The caller has answered the client's requests for encryption.
    Client {
        address: SocketAddr,
        encryption: Encryption,
        on_shared_port: bool,
        /// Set in a deployment with workers. A worker refuses a cluster that it does not serve, and the caller tries its next gateway.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cluster: Option<ClusterId>,
    },
    /// Confirmed after the cancel is delivered. It is not forwarded again.
    Cancel { id: u32, secret: Vec<u8> },
    /// Confirmed if that node's host answers the last gateway.
    Probe { node: NodeId },
}

impl Header {
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let json = serde_json::to_vec(self)?;
        let length = u16::try_from(json.len()).map_err(io::Error::other)?;
        Ok([&length.to_be_bytes()[..], &json].concat())
    }

    /// Reads no byte beyond the header. The caller sets the deadline.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let length = usize::from(stream.read_u16().await?);
        if length > BYTES_MAX {
            return Err(io::Error::other(format!("a header of {length} bytes is too long")));
        }
        let mut json = vec![0; length];
        stream.read_exact(&mut json).await?;
        // The cause may quote a key.
        serde_json::from_slice(&json).map_err(|_| io::Error::other("the header is malformed, or from a newer build"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn read(mut bytes: &[u8]) -> Option<(Header, &[u8])> {
        let header = Header::read(&mut bytes).now_or_never().unwrap().ok()?;
        Some((header, bytes))
    }

    fn client() -> Header {
        let address = "[fd00::7]:50000".parse().unwrap();
        Header::Client { address, encryption: Encryption::DirectTls, on_shared_port: true, cluster: None }
    }

    #[test]
    fn a_header_keeps_its_form_and_leaves_the_clients_bytes() {
        let expected = r#"{"client":{"address":"[fd00::7]:50000","encryption":"direct_tls","on_shared_port":true}}"#;
        assert_eq!(&client().encode().unwrap()[2..], expected.as_bytes());
        for header in [client(), Header::Cancel { id: u32::MAX, secret: vec![255; 256] }] {
            let bytes = [header.encode().unwrap(), b"rest".to_vec()].concat();
            assert!(read(&bytes) == Some((header, &b"rest"[..])));
        }
        assert!(read(&[0xff; 70_000]).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(88), ..ProptestConfig::default() })]

        #[test]
        fn a_damaged_header_never_panics_and_a_short_one_is_refused(at in 0..80usize, byte in any::<u8>()) {
            let mut bytes = client().encode().unwrap();
            prop_assert!(read(&bytes[..at]).is_none());
            bytes[at] = byte;
            let _ = read(&bytes);
        }
    }
}
