//! The clients of a small shop, which repeat their statements until they are dropped.

use crate::support::{Bed, session};
use pgstead_cluster_tests::Target;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_postgres::Client;

const SCHEMA: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, customer int, note text);
    INSERT INTO orders SELECT n, n % 20000, md5(n::text) FROM generate_series(1, 200000) n;
    CREATE INDEX orders_customer ON orders (customer);
    ANALYZE orders";
/// `{}` stands for a number below 20,000 that changes with each call.
pub const BY_CUSTOMER: &str = "SELECT * FROM orders WHERE customer = {}";
pub const USUAL_PAUSE: Duration = Duration::from_millis(50);

pub struct Shop {
    pub target: Target,
    pub owner: Client,
    pub usual: Traffic,
}

#[derive(Default)]
pub struct Traffic(JoinSet<()>);

impl Shop {
    pub async fn open(bed: &Bed, spec: &ClusterSpec) -> anyhow::Result<Self> {
        bed.create_cluster(spec).await?;
        let target = bed.read_write(&spec.name).await?;
        let (owner, mut usual) = (session(&target).await?, Traffic::default());
        owner.batch_execute(SCHEMA).await?;
        usual.add(&target, 1, USUAL_PAUSE, BY_CUSTOMER);
        Ok(Self { target, owner, usual })
    }
}

impl Traffic {
    /// A client that has lost its connection logs in again.
    pub fn add(&mut self, target: &Target, clients: u32, pause: Duration, statement: &'static str) {
        self.add_with_logins(target, clients, pause, statement, u32::MAX);
    }

    pub fn add_with_logins(
        &mut self,
        target: &Target,
        clients: u32,
        pause: Duration,
        statement: &'static str,
        calls_per_login: u32,
    ) {
        for client in 0..clients {
            let (target, mut number) = (target.clone(), client * 997);
            self.0.spawn(async move {
                loop {
                    let connection = target.connect().await;
                    for _ in 0..calls_per_login {
                        // The pause is the application's pace.
                        tokio::time::sleep(pause).await;
                        number = (number + 7919) % 20_000;
                        let Ok(connection) = &connection else { break };
                        if connection.batch_execute(&statement.replace("{}", &number.to_string())).await.is_err() {
                            break;
                        }
                    }
                }
            });
        }
    }
}
