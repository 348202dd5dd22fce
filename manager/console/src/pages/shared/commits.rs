//! The commits per second of the clusters on a page, for their sparklines.

use crate::visit::Visit;
use crate::widgets::{paths, sparkline, units};
use maud::{Markup, html};
use pgstead_api::view::{SeriesOverviewView, StatusClusterView, StatusView};
use pgstead_types::WallTime;

/// An older sample is not shown as the present rate.
const CURRENT_MS: u64 = 60_000;

pub(crate) struct Commits {
    /// `None` if the series could not be read. Every figure is unknown then.
    series: Option<SeriesOverviewView>,
    now: WallTime,
}

impl Commits {
    pub(crate) async fn read(visit: &Visit, clusters: &[StatusClusterView]) -> Self {
        // The same clusters give the same request in any order, so its answer can be reused.
        let mut names: Vec<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
        names.sort_unstable();
        let names = names.join(",");
        let asked = [("name", "commits_per_second"), ("clusters", names.as_str()), ("since", "15m")];
        let path = paths::with_query("/v1/series", &asked);
        let series = if clusters.is_empty() { None } else { visit.get_slowly(&path).await.ok() };
        Self { series, now: visit.now }
    }

    /// The sparkline and the present rate.
    pub(crate) fn of(&self, cluster: &StatusClusterView) -> Markup {
        let all = self.series.iter().flat_map(|series| &series.clusters);
        let values = all.filter(|series| series.cluster.id == cluster.id).map(|series| &series.values).next();
        // The last sample is from before the writes stopped.
        let rate = values.and_then(|values| self.current(values)).filter(|_| cluster.takes_writes != Some(false));
        html! {
            div.rate {
                @if let Some(values) = values { (sparkline(values)) }
                (rate.map_or_else(|| units::UNKNOWN.to_string(), units::number))
            }
        }
    }

    /// The rate of all clusters. It is a lower bound while a leader's host does not answer.
    pub(crate) fn total(&self, status: &StatusView) -> Option<String> {
        let series = self.series.as_ref()?;
        let rate = units::number(self.current(&series.total.values)?);
        let lacks_leaders =
            status.nodes.iter().any(|node| node.leaders > 0 && series.incomplete_nodes.contains(&node.name));
        Some(if lacks_leaders { format!("≥ {rate}") } else { rate })
    }

    fn current(&self, values: &[Option<f64>]) -> Option<f64> {
        let series = self.series.as_ref()?;
        let last = values.iter().rposition(Option::is_some)?;
        let end_ms = (last as u64 + 1) * u64::from(series.step_seconds) * units::SECOND_MS;
        let age_ms = units::ms_between(units::parse(&series.from)?, self.now).saturating_sub(end_ms);
        values[last].filter(|_| age_ms <= CURRENT_MS)
    }
}
