//! Orders the standbys that are fresh enough for a session: near ones first, then those with the fewest sessions.

pub struct Candidate<T> {
    pub standby: T,
    pub is_far: bool,
    pub sessions: usize,
}

/// `turn` spreads sessions over the standbys that are equally good.
pub fn rank_standbys<T>(mut candidates: Vec<Candidate<T>>, turn: usize) -> Vec<T> {
    let rank = |candidate: &Candidate<T>| (candidate.is_far, candidate.sessions);
    candidates.sort_by_key(rank);
    for equals in candidates.chunk_by_mut(|one, other| rank(one) == rank(other)) {
        let first = turn % equals.len();
        equals.rotate_left(first);
    }
    candidates.into_iter().map(|candidate| candidate.standby).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rank(standbys: &[(char, bool, usize)], turn: usize) -> String {
        let candidates = standbys.iter().map(|&(standby, is_far, sessions)| Candidate { standby, is_far, sessions });
        rank_standbys(candidates.collect(), turn).into_iter().collect()
    }

    #[test]
    fn a_near_standby_comes_before_an_idle_one() {
        assert_eq!(rank(&[('a', true, 0), ('b', false, 9), ('c', false, 3)], 0), "cba");
        assert_eq!(rank(&[], 7), "");
    }

    #[test]
    fn equal_standbys_take_turns() {
        let standbys = [('a', false, 1), ('b', false, 5), ('c', false, 1)];
        assert_eq!([0, 1, 2].map(|turn| rank(&standbys, turn)), ["acb", "cab", "acb"]);
    }
}
