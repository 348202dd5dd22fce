//! The figures that a node samples from each member. Their order is that of the stored samples, so it never changes.

/// How several samples become one value of a longer step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merge {
    Mean,
    /// A short peak must stay visible.
    Max,
    Min,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Figure {
    pub name: &'static str,
    pub title: &'static str,
    pub unit: &'static str,
    pub merge: Merge,
}

const fn figure(name: &'static str, title: &'static str, unit: &'static str, merge: Merge) -> Figure {
    Figure { name, title, unit, merge }
}

pub const FIGURE_COUNT: usize = 24;

#[rustfmt::skip]
pub const FIGURES: [Figure; FIGURE_COUNT] = [
    figure("commits_per_second", "Commits", "per_second", Merge::Mean),
    figure("rollbacks_per_second", "Rollbacks", "per_second", Merge::Mean),
    figure("rows_read_per_second", "Rows read", "per_second", Merge::Mean),
    figure("rows_written_per_second", "Rows written", "per_second", Merge::Mean),
    figure("blocks_read_per_second", "Blocks read outside shared buffers", "per_second", Merge::Mean),
    figure("deadlocks_per_second", "Deadlocks", "per_second", Merge::Mean),
    figure("temp_bytes_per_second", "Temporary files", "bytes_per_second", Merge::Mean),
    figure("wal_bytes_per_second", "WAL", "bytes_per_second", Merge::Mean),
    figure("cache_hit_percent", "Hits in shared buffers", "percent", Merge::Mean),
    figure("disk_busy_percent", "Disk busy", "percent", Merge::Mean),
    figure("sessions", "Sessions", "count", Merge::Max),
    figure("sessions_active", "Active sessions", "count", Merge::Max),
    figure("sessions_idle_in_transaction", "Idle in transaction", "count", Merge::Max),
    figure("sessions_waiting_lock", "Waiting for a lock", "count", Merge::Max),
    figure("sessions_waiting_io", "Waiting for the disk", "count", Merge::Max),
    figure("sessions_waiting_standby", "Waiting for a standby", "count", Merge::Max),
    figure("waiting_clients", "Clients held by gateways", "count", Merge::Max),
    figure("oldest_transaction_seconds", "Oldest transaction", "seconds", Merge::Max),
    figure("standbys", "Streaming standbys", "count", Merge::Min),
    figure("lag_bytes", "Replay lag", "bytes", Merge::Max),
    figure("lag_seconds", "Replay delay", "seconds", Merge::Max),
    figure("slot_wal_bytes", "WAL kept by slots", "bytes", Merge::Max),
    figure("size_bytes", "Size of the databases", "bytes", Merge::Max),
    figure("disk_free_bytes", "Free space", "bytes", Merge::Min),
];

/// The figure's position in [`FIGURES`].
pub fn position(name: &str) -> Option<usize> {
    FIGURES.iter().position(|figure| figure.name == name)
}

impl Merge {
    /// `None` if there is no value.
    pub fn of(self, values: impl IntoIterator<Item = f64>) -> Option<f64> {
        let mut count = 0.0;
        let merged = values.into_iter().inspect(|_| count += 1.0).reduce(match self {
            Merge::Mean => |sum: f64, value: f64| sum + value,
            Merge::Max => f64::max,
            Merge::Min => f64::min,
        })?;
        Some(if self == Merge::Mean { merged / count } else { merged })
    }
}
