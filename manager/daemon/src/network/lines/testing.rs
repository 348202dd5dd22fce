//! Small directories and seeded numbers for the tests of lines.

use pgstead_types::NodeId;
use pgstead_types::network::directory::{Directory, DirectoryNode};

pub fn id(number: u128) -> NodeId {
    NodeId::from_u128(number)
}

/// One host for each letter, numbered from 1, in the region of that name. A capital letter makes an edge.
pub fn directory(regions: &str) -> Directory {
    let host = |(number, letter): (u128, char)| {
        let (region, is_edge) = (letter.to_ascii_lowercase().to_string(), letter.is_ascii_uppercase());
        let (name, host) = (format!("n{number}"), format!("10.0.0.{number}"));
        (id(number), DirectoryNode { name, host, port: 7480, region, is_edge, ..DirectoryNode::default() })
    };
    Directory { nodes: (1..).zip(regions.chars()).map(host).collect(), ..Directory::default() }
}

pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) as usize % end
    }
}
