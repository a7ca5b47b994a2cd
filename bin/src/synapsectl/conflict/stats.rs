use serde::Deserialize;

use super::LeftOut;
use synapse_bin_console::columns::{row, table};

/// Numbers of conflicts, in descending order.
#[derive(Deserialize)]
pub(super) struct Stats {
    groups: Vec<Group>,
    left_out: LeftOut,
}

#[derive(Deserialize)]
struct Group {
    table: String,
    kind: String,
    policy: String,
    verdict: String,
    count: u64,
    last: String,
}

impl Stats {
    pub(super) fn text(&self) -> String {
        if self.groups.is_empty() {
            return "no conflicts\n".to_owned() + &self.left_out.text();
        }
        let rows = self.groups.iter().map(|it| {
            let count = it.count.to_string();
            row([&it.table, &it.kind, &it.policy, &it.verdict, &count, &it.last])
        });
        table(["TABLE", "KIND", "POLICY", "VERDICT", "COUNT", "LAST"], rows) + &self.left_out.text()
    }
}
