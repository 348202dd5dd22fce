//! Answers a question from this node's own files.

use super::handle::{History, subject_of};
use super::series::{self, During};
use super::{log_copy, server_log, workload};
use pgstead_api::history::figures::{self, FIGURE_COUNT};
use pgstead_api::history::grid::{COARSE_SECONDS, Grid, STEPS_MAX};
use pgstead_api::history::messages::{
    Answer, Holding, LogPage, LogPart, MemberSeries, MemberWorkload, Question, Subject,
};
use pgstead_api::history::workload::Workload;
use pgstead_types::{ClusterId, MemberId, WallTime};
use std::collections::BTreeSet;
use std::io;

impl History {
    pub async fn answer(&self, question: Question) -> io::Result<Answer> {
        self.read(move |history| history.answer_from_disk(&question)).await
    }

    fn answer_from_disk(&self, question: &Question) -> io::Result<Answer> {
        let mut answer = Answer::default();
        match question {
            Question::Holdings { cluster } => {
                let id = cluster.parse::<ClusterId>().ok();
                answer.holdings = self.holdings(|one| Some(one.cluster) == id || one.cluster_name == *cluster);
            }
            Question::Series { members, leading, names, grid } => {
                let figures: Vec<_> = names.iter().take(FIGURE_COUNT).map(|name| figures::position(name)).collect();
                let during = if *leading { During::Leading } else { During::AnyRole };
                let held = self.store.holdings(|one| members.contains(&one.member));
                answer.series = held.iter().filter_map(|one| self.series(one, *grid, &figures, during)).collect();
            }
            Question::Leaders { clusters, summed, name, grid } => {
                answer = self.leaders(clusters, summed.as_ref(), figures::position(name), *grid);
            }
            Question::Workload { members, leading, grid } => {
                let read = |Holding { subject, copy, .. }: Holding| {
                    let directory = self.store.directory_of(subject.member);
                    let steps = workload::files::read(&directory, *grid, |sample| sample.leads || !*leading);
                    (!steps.is_empty()).then(|| MemberWorkload::new(subject.member, copy, steps))
                };
                let held = self.store.holdings(|one| members.contains(&one.member));
                answer.workloads = held.into_iter().filter_map(read).collect();
            }
            Question::Log { member, part } => answer.log = self.log(*member, *part)?,
            Question::Sessions { member } => {
                let is_held = !self.holdings(|one| one.member == *member).is_empty();
                answer.sessions = is_held.then(|| self.store.sessions(*member));
            }
        }
        Ok(answer)
    }

    /// The steps that a cluster's leaders had shortly before `at`, oldest first, as far as this node has them.
    pub(super) async fn last_workload_of(&self, cluster: ClusterId, at: WallTime) -> Vec<Workload> {
        let from = WallTime(at.0 - i64::from(COARSE_SECONDS) * 3000);
        let read = move |history: &History| {
            let grid = Grid { from, step_seconds: COARSE_SECONDS, steps: 4 };
            let held = history.store.holdings(|one| one.cluster == cluster);
            let directories = held.iter().map(|one| history.store.directory_of(one.subject.member));
            let mut steps =
                Vec::from_iter(directories.flat_map(|it| workload::files::read(&it, grid, |step| step.leads)));
            steps.sort_by_key(|step| step.at);
            Ok(steps)
        };
        self.read(read).await.unwrap_or_default()
    }

    /// Includes this node's members that were never sampled. The log of a Postgres that cannot start is the most wanted one.
    fn holdings(&self, is_wanted: impl Fn(&Subject) -> bool) -> Vec<Holding> {
        let (mut all, record) = (self.store.holdings(&is_wanted), self.consensus.record());
        for (cluster, member) in record.clusters_on(self.consensus.node()) {
            let subject = subject_of(&record, cluster, member);
            if is_wanted(&subject) && all.iter().all(|one| one.subject.member != member.id) {
                all.push(Holding { subject, copy: false, last_sample: None, last_led: None });
            }
        }
        all
    }

    fn series(&self, held: &Holding, grid: Grid, figures: &[Option<usize>], during: During) -> Option<MemberSeries> {
        let Subject { cluster, member, .. } = held.subject;
        let values = series::read(&self.store.directory_of(member), grid, figures, during)?;
        Some(MemberSeries { cluster, member, copy: held.copy, values })
    }

    /// The total leaves copies out, because their originals are in another node's total.
    fn leaders(
        &self,
        listed: &BTreeSet<ClusterId>,
        summed: Option<&BTreeSet<ClusterId>>,
        figure: Option<usize>,
        grid: Grid,
    ) -> Answer {
        let mut answer = Answer { total: vec![None; grid.steps.min(STEPS_MAX) as usize], ..Answer::default() };
        for held in self.store.holdings(|_| true).iter().filter(|held| held.last_led >= Some(grid.from)) {
            let is_listed = listed.contains(&held.subject.cluster);
            let is_summed = !held.copy && summed.is_none_or(|summed| summed.contains(&held.subject.cluster));
            let series = (is_listed || is_summed).then(|| self.series(held, grid, &[figure], During::Leading));
            let Some(series) = series.flatten() else { continue };
            for (total, value) in answer.total.iter_mut().zip(series.values.iter().flatten()) {
                if let Some(value) = value.filter(|_| is_summed) {
                    *total = Some(total.unwrap_or(0.0) + value);
                }
            }
            answer.series.extend(is_listed.then_some(series));
        }
        answer
    }

    fn log(&self, member: MemberId, part: LogPart) -> io::Result<Option<LogPage>> {
        let Some(held) = self.holdings(|one| one.member == member).pop() else { return Ok(None) };
        let kept = self.store.directory_of(member);
        if held.copy {
            return Ok(Some(log_copy::read(&kept, part)));
        }
        let is_retired = server_log::FILES.iter().any(|name| kept.join(name).exists());
        server_log::read(&if is_retired { kept } else { self.run_directory(member) }, part).map(Some)
    }
}
