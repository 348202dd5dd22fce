//! Builds and parses the names of complete, unfinished and removed volumes in a pool. The drivers differ only in their prefixes.

use pgstead_types::VolumeId;

/// The meaning of a name in a pool. A name that matches no variant is not pgstead's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry {
    Volume(VolumeId),
    /// A volume that is being created, and that no member has used.
    Unfinished(VolumeId),
    Trash(VolumeId),
}

/// A driver's name prefixes for complete, unfinished and removed volumes.
pub struct Prefixes {
    pub volume: &'static str,
    pub unfinished: &'static str,
    pub trash: &'static str,
}

impl Prefixes {
    pub fn parse(&self, name: &str) -> Option<Entry> {
        if let Some(rest) = name.strip_prefix(self.unfinished) {
            return exact(rest).map(Entry::Unfinished);
        }
        if let Some(rest) = name.strip_prefix(self.trash) {
            let (id, number) = rest.rsplit_once('-')?;
            number.parse::<u32>().ok()?;
            return exact(id).map(Entry::Trash);
        }
        exact(name.strip_prefix(self.volume)?).map(Entry::Volume)
    }
    pub fn volume(&self, id: VolumeId) -> String {
        format!("{}{id}", self.volume)
    }
    pub fn unfinished(&self, id: VolumeId) -> String {
        format!("{}{id}", self.unfinished)
    }
    pub fn trash(&self, id: VolumeId, number: u32) -> String {
        format!("{}{id}-{number}", self.trash)
    }
}

/// Parses a volume id only in its canonical spelling. Other spellings of the UUID would give one volume two names.
fn exact(text: &str) -> Option<VolumeId> {
    text.parse::<VolumeId>().ok().filter(|id| id.to_string() == text)
}
