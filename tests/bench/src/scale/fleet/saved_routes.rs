//! Sees when a real gateway has a route. The gateway saves its routes after it has put them in force, so the times are upper bounds.

use pgstead_types::{MemberId, WallTime};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(2);

pub struct SavedRoutes {
    path: PathBuf,
    file: File,
    /// The text that each look has added.
    additions: Vec<(WallTime, String)>,
}

impl SavedRoutes {
    pub fn open(path: PathBuf) -> anyhow::Result<Self> {
        let mut file = File::open(&path)?;
        std::io::Seek::seek(&mut file, std::io::SeekFrom::End(0))?;
        Ok(Self { path, file, additions: Vec::new() })
    }

    pub async fn follow(&mut self) -> anyhow::Result<!> {
        loop {
            self.look().await?;
        }
    }

    pub async fn look(&mut self) -> anyhow::Result<()> {
        tokio::time::sleep(LOOK_EVERY).await;
        let (at, mut text) = (WallTime::now(), String::new());
        // The gateway appends changes, and now and then replaces the file.
        if std::fs::metadata(&self.path)?.ino() != self.file.metadata()?.ino() {
            self.file = File::open(&self.path)?;
        }
        if self.file.read_to_string(&mut text)? > 0 {
            self.additions.push((at, text));
        }
        Ok(())
    }

    /// The first time at which the file named this leader.
    pub fn arrival_of(&self, leader: MemberId) -> Option<WallTime> {
        let route = format!(r#""leader":{{"member":"{}""#, leader.as_uuid());
        self.additions.iter().find(|(_, text)| text.contains(&route)).map(|(at, _)| *at)
    }
}
