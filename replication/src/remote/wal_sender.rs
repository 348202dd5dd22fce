//! Logs in as a logical WAL sender. The client library cannot send the parameter `replication`, so this file negotiates TLS itself, and adds
//! the parameter to the library's startup packet.

use pgstead_types::server_address::SslMode;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio_postgres::tls::TlsConnect;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const PARAMETER: &[u8] = b"replication\0database\0";
const BUFFER_BYTES: usize = 64 << 10;

/// Returns a stream on which the library logs in without TLS.
pub async fn negotiate<T>(mut server: TcpStream, mode: SslMode, tls: T) -> io::Result<DuplexStream>
where
    T: TlsConnect<TcpStream, Stream: Send + 'static>,
{
    if mode == SslMode::Disable {
        return Ok(relay(server));
    }
    server.write_all(&SSL_REQUEST).await?;
    let answer = server.read_u8().await?;
    match answer {
        b'S' => Ok(relay(tls.connect(server).await.map_err(io::Error::other)?)),
        b'N' if mode == SslMode::Prefer => Ok(relay(server)),
        _ => Err(io::Error::other("the server does not support TLS")),
    }
}

fn relay(mut server: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> DuplexStream {
    let (near, mut client) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        let (length, version) = (client.read_u32().await?, client.read_u32().await?);
        let head = [(length + PARAMETER.len() as u32).to_be_bytes(), version.to_be_bytes()].concat();
        server.write_all(&[&head[..], PARAMETER].concat()).await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    });
    near
}
