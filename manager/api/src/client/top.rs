//! The client's call about reserved and used resources.

use super::{Client, ClientError};
use crate::percent::encode;
use crate::routes::top::TopParams;
use crate::view::TopView;

impl Client {
    pub async fn top(&self, params: &TopParams) -> Result<TopView, ClientError> {
        let TopParams { node, cluster, project, sort, window, limit, offset } = params;
        let [limit, offset] = &[limit, offset].map(|number| number.map(|number| number.to_string()));
        let all = [
            ("node", node),
            ("cluster", cluster),
            ("project", project),
            ("sort", sort),
            ("window", window),
            ("limit", limit),
            ("offset", offset),
        ];
        let given = all.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", encode(value.as_ref()?))));
        self.get(&format!("/v1/top?{}", Vec::from_iter(given).join("&"))).await
    }
}
