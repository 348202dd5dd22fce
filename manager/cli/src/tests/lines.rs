//! `pgstead network`.

use super::deployment;
use pgstead_api::fake::node;
use pgstead_types::network::lines::{LineSeen, LineState};
use pgstead_types::{Finding, FindingCode};

#[tokio::test]
async fn lines_are_shown_by_region_and_by_host_with_their_findings() {
    let all = deployment().await;
    assert!(all.run("network").await.out.contains("there are no network paths"));
    let up = LineSeen { state: LineState::Up, round_trip_us: Some(80_400), loss_percent: 2, ..LineSeen::default() };
    let down = LineSeen { state: LineState::Down, round_trip_us: Some(300), loss_percent: 9, outages: 1, ..up };
    all.fake.state().lines.matrix = [(node(1), [(node(2), up)].into()), (node(2), [(node(1), down)].into())].into();
    all.fake.state().lines.findings =
        vec![Finding::warning(FindingCode::LineOneWay, "n2 cannot open connections to n1")];

    let squeezed = async |command| all.run(command).await.out.split_whitespace().collect::<Vec<_>>().join(" ");
    let regions = squeezed("network").await;
    assert!(regions.contains("partly down 0.3 ms 2 %") && regions.contains("[line_one_way]"), "{regions}");
    let hosts = squeezed("network --nodes").await;
    assert!(hosts.contains("up 80 ms 2 % 0") && hosts.contains("down 0.3 ms - 1"), "{hosts}");
    let json = all.run("network --output json").await.json();
    assert_eq!((&json["lines"][1]["from"], &json["lines"][1]["state"]), (&"n2".into(), &"down".into()));
}
