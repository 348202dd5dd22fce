//! The arguments of `pgstead webhook`.

use crate::exit::Failure;
use crate::secret_file;
use clap::{ArgGroup, Args, Subcommand};
use pgstead_types::WallTime;
use std::io::BufRead;
use std::path::PathBuf;

#[derive(Subcommand, Clone, Debug)]
pub enum WebhookCommands {
    /// Send the events that your token may read to a URL; the signing secret is shown only once
    #[command(group(ArgGroup::new("target").required(true).args(["url", "url_file"])),
        after_help = "Examples:\n  \
        pgstead webhook add pager --url https://hooks.example.com/pgstead --kinds finding_raised,finding_cleared\n  \
        pgstead webhook add chat --url-file url.txt --cluster app")]
    Add {
        /// The name under which commands and findings show the webhook
        name: String,
        #[command(flatten)]
        url: WebhookUrlArgs,
        /// Send only events of these kinds, separated by commas [default: all]
        #[arg(long, value_name = "KINDS", value_delimiter = ',')]
        kinds: Vec<String>,
        /// Send only the events of this cluster
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
        /// Allow private addresses and plain HTTP. It needs the role admin
        #[arg(long)]
        private: bool,
    },
    /// List webhooks, and how far they have come
    List,
    /// Send a test message, and show the receiver's status
    Test {
        /// Name or id
        name: String,
    },
    /// Give a webhook a new signing secret, and optionally a new URL. Messages carry both signatures for 24 hours
    Rotate {
        /// Name or id
        name: String,
        #[command(flatten)]
        url: WebhookUrlArgs,
    },
    /// Send events again, or give up the waiting ones. Without an option, retry at once. It enables a disabled webhook
    Replay {
        /// Name or id
        name: String,
        /// Continue after the event with this number. `now` gives up all waiting events
        #[arg(long, value_name = "NUMBER", conflicts_with = "since")]
        after: Option<String>,
        /// Continue with the first event since this time, such as 2h or 2026-11-29
        #[arg(long, value_name = "TIME", value_parser = super::since::parse)]
        since: Option<WallTime>,
    },
    /// Remove a webhook. Its waiting events are not sent
    Remove {
        /// Name or id
        name: String,
    },
}

#[derive(Args, Clone, Debug)]
pub struct WebhookUrlArgs {
    /// The receiver's URL. Other users of this host can see it in the list of processes
    #[arg(long, value_name = "URL", conflicts_with = "url_file")]
    url: Option<String>,
    /// Read the URL from this file, or from standard input with -. Use it if the URL contains a secret
    #[arg(long, value_name = "FILE")]
    url_file: Option<PathBuf>,
}

impl WebhookUrlArgs {
    pub fn read(&self, input: &mut dyn BufRead) -> Result<Option<String>, Failure> {
        let Some(path) = &self.url_file else { return Ok(self.url.clone()) };
        secret_file::read::<String>("--url-file", path, input).map(|text| Some(text.trim().to_string()))
    }
}
