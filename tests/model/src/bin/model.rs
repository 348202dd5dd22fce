//! Runs the exhaustive check on larger clusters than the tests do, and prints the number of states of each.

use pgstead_model::search::search;
use pgstead_model::state::Bounds;
use std::process::ExitCode;

fn main() -> ExitCode {
    let limit = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(20_000_000);
    let sizes = [
        Bounds { rows: 2, crashes: 2, losses: 1, ..Bounds::of(2, 1, 4) },
        Bounds { rows: 2, crashes: 2, lines_break: true, ..Bounds::of(2, 1, 3) },
        Bounds { rows: 2, crashes: 1, ..Bounds::of(3, 1, 2) },
        Bounds { crashes: 1, lines_break: true, ..Bounds::of(3, 1, 2) },
        Bounds { crashes: 1, ..Bounds::of(3, 2, 2) },
        Bounds { crashes: 1, lines_break: true, ..Bounds::of(3, 2, 2) },
        Bounds::of(3, 1, 3),
        Bounds { crashes: 1, losses: 1, ..Bounds::of(3, 1, 2) },
        Bounds { crashes: 1, ..Bounds::of(3, 1, 3) },
        Bounds::of(4, 2, 2),
    ];
    let mut holds = true;
    for bounds in sizes {
        let found = search(&bounds, limit);
        let end = if found.complete { "all" } else { "not all" };
        println!("{bounds:?}: {} states ({end}), {} transitions", found.states, found.transitions);
        if let Some((why, path)) = found.broken {
            holds = false;
            println!("BROKEN: {why}");
            path.iter().for_each(|transition| println!("  {transition}"));
        }
    }
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
