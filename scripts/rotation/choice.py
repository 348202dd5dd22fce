"""The order in which parts are run, and which of them fit into the time that is left."""

import random

from history import History
from parts import Part, words_of

# The runner gets about this much work at once. Less leaves processors idle, and more overruns a budget further.
BATCH_S = 420.0
# How many tests of a tier run side by side on two processors. The other parts run alone.
SIDE_BY_SIDE = {"postgres": 4, "wide": 2, "long": 2, "isolated": 1}


def oldest_first(parts: list[Part], history: History, seed: int) -> list[Part]:
    """The seed decides among parts that have never passed."""
    drawn = sorted(parts, key=lambda part: part.name)
    random.Random(seed).shuffle(drawn)
    return sorted(drawn, key=lambda part: history.of(part).passed_at_s)


def near(parts: list[Part], changed_paths: list[str]) -> list[Part]:
    """The parts that share names with a changed file, nearest first. A rare name counts more than a common one."""
    changed = {word for path in changed_paths for word in words_of(path)}
    shared = {part: part.words & changed for part in parts}
    holders = {word: sum(word in words for words in shared.values()) for word in changed}
    nearness = {part: sum(1 / holders[word] for word in sorted(words)) for part, words in shared.items()}
    return sorted((part for part in parts if shared[part]), key=lambda part: -nearness[part])


def next_batch(queue: list[Part], history: History, left_s: float) -> list[Part]:
    """The first part that fits, and the next tests of its tier. What does not fit stays overdue."""
    fitting = [part for part in queue if history.calc_expected_s(part) <= left_s]
    if not fitting:
        return []
    batch: list[Part] = []
    room_s = min(left_s, BATCH_S) * SIDE_BY_SIDE.get(fitting[0].tier, 0)
    for part in (part for part in fitting if part.group == fitting[0].group):
        room_s -= history.calc_expected_s(part)
        if batch and room_s < 0:
            break
        batch.append(part)
    return batch
