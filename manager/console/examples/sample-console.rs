//! Serves the console on an invented deployment, without a login, for work on its look.

use axum::extract::Request;
use pgstead_api::fake::{Fake, TOKEN};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let port: u16 = std::env::args().nth(1).ok_or("expected a port")?.parse()?;
    let fake = Fake::new(1);
    let bearer = http::HeaderValue::try_from(format!("Bearer {TOKEN}"))?;
    let console = pgstead_console::router(pgstead_api::router(fake.clone()), fake);
    let console = console.layer(axum::middleware::map_request(move |mut request: Request| {
        request.headers_mut().insert(http::header::AUTHORIZATION, bearer.clone());
        std::future::ready(request)
    }));
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port)).await?;
    println!("http://{}/ui", listener.local_addr()?);
    Ok(axum::serve(listener, console).await?)
}
