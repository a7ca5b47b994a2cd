//! The tables and queries of TPC-H. Rows and texts come from the crate `tpchgen`.

use anyhow::Context;
use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator, PartSuppGenerator,
    RegionGenerator, SupplierGenerator,
};
use tpchgen::q_and_a::queries;

use super::write_rows;
use crate::run::Session;

pub(super) const QUERIES: i32 = 22;

#[derive(Debug)]
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) columns: &'static str,
    /// The primary key. Its first column is the shard key of a sharded table.
    key: &'static [&'static str],
    indexes: &'static [&'static str],
}

pub(super) const SHARDED: &[Table] = &[
    Table {
        name: "orders",
        columns: "o_orderkey bigint NOT NULL, o_custkey int, o_orderstatus char(1), o_totalprice numeric(15, 2),
            o_orderdate date, o_orderpriority char(15), o_clerk char(15), o_shippriority int, o_comment varchar(79)",
        key: &["o_orderkey"],
        indexes: &["o_custkey", "o_orderdate"],
    },
    Table {
        name: "lineitem",
        columns: "l_orderkey bigint NOT NULL, l_partkey int, l_suppkey int, l_linenumber int NOT NULL,
            l_quantity numeric(15, 2), l_extendedprice numeric(15, 2), l_discount numeric(15, 2), l_tax numeric(15, 2),
            l_returnflag char(1), l_linestatus char(1), l_shipdate date, l_commitdate date, l_receiptdate date,
            l_shipinstruct char(25), l_shipmode char(10), l_comment varchar(44)",
        key: &["l_orderkey", "l_linenumber"],
        indexes: &["l_partkey, l_suppkey", "l_suppkey", "l_shipdate"],
    },
];

pub(super) const REFERENCE: &[Table] = &[
    Table {
        name: "region",
        columns: "r_regionkey int, r_name char(25), r_comment varchar(152)",
        key: &["r_regionkey"],
        indexes: &[],
    },
    Table {
        name: "nation",
        columns: "n_nationkey int, n_name char(25), n_regionkey int, n_comment varchar(152)",
        key: &["n_nationkey"],
        indexes: &["n_regionkey"],
    },
    Table {
        name: "supplier",
        columns: "s_suppkey int, s_name char(25), s_address varchar(40), s_nationkey int, s_phone char(15),
            s_acctbal numeric(15, 2), s_comment varchar(101)",
        key: &["s_suppkey"],
        indexes: &["s_nationkey"],
    },
    Table {
        name: "customer",
        columns: "c_custkey int, c_name varchar(25), c_address varchar(40), c_nationkey int, c_phone char(15),
            c_acctbal numeric(15, 2), c_mktsegment char(10), c_comment varchar(117)",
        key: &["c_custkey"],
        indexes: &["c_nationkey"],
    },
    Table {
        name: "part",
        columns: "p_partkey int, p_name varchar(55), p_mfgr char(25), p_brand char(10), p_type varchar(25), p_size int,
            p_container char(10), p_retailprice numeric(15, 2), p_comment varchar(23)",
        key: &["p_partkey"],
        indexes: &[],
    },
    Table {
        name: "partsupp",
        columns: "ps_partkey int, ps_suppkey int, ps_availqty int, ps_supplycost numeric(15, 2), ps_comment varchar(199)",
        key: &["ps_partkey", "ps_suppkey"],
        indexes: &["ps_suppkey"],
    },
];

/// For each query its parameters, and what follows its text: the limit, or a column that makes the order total.
const COMPLETIONS: [(&str, &str); 22] = [
    ("90", ""),
    ("15,BRASS,EUROPE", " limit 100"),
    ("BUILDING,1995-03-15", " limit 10"),
    ("1993-07-01", ""),
    ("ASIA,1994-01-01", ""),
    ("1994-01-01,0.06,24", ""),
    ("FRANCE,GERMANY", ""),
    ("BRAZIL,AMERICA,ECONOMY ANODIZED STEEL", ""),
    ("green", ""),
    ("1993-10-01", " limit 20"),
    ("GERMANY,0.0001 / SCALE", ", ps_partkey"),
    ("MAIL,SHIP,1994-01-01", ""),
    ("special,requests", ""),
    ("1995-09-01", ""),
    ("1996-01-01", ""),
    ("Brand#45,MEDIUM POLISHED,49,14,23,45,19,3,36,9", ""),
    ("Brand#23,MED BOX", ""),
    ("300", " limit 100"),
    ("Brand#12,Brand#23,Brand#34,1,10,20", ""),
    ("forest,1994-01-01,CANADA", ""),
    ("SAUDI ARABIA", " limit 100"),
    ("13,31,23,29,30,18,17", ""),
];

#[derive(Debug)]
pub(super) struct Query {
    pub(super) number: i32,
    /// Creates the view that the query reads.
    pub(super) view: Option<String>,
    pub(super) text: String,
}

impl Table {
    pub(super) fn shard_key(&self) -> &'static str {
        self.key[0]
    }

    pub(super) fn create(&self) -> String {
        format!(
            "CREATE TABLE {} ({}, PRIMARY KEY ({}))",
            self.name,
            self.columns,
            self.key.join(", ")
        )
    }

    pub(super) fn create_indexes(&self) -> Vec<String> {
        let create = |columns| format!("CREATE INDEX ON {} ({columns})", self.name);
        self.indexes.iter().map(create).collect()
    }
}

pub(super) fn generate(session: &Session<'_>, scale: f64) -> anyhow::Result<()> {
    write_rows(session, "region", RegionGenerator::new(scale, 1, 1))?;
    write_rows(session, "nation", NationGenerator::new(scale, 1, 1))?;
    write_rows(session, "supplier", SupplierGenerator::new(scale, 1, 1))?;
    write_rows(session, "customer", CustomerGenerator::new(scale, 1, 1))?;
    write_rows(session, "part", PartGenerator::new(scale, 1, 1))?;
    write_rows(session, "partsupp", PartSuppGenerator::new(scale, 1, 1))?;
    write_rows(session, "orders", OrderGenerator::new(scale, 1, 1))?;
    write_rows(session, "lineitem", LineItemGenerator::new(scale, 1, 1))
}

pub(super) fn all_queries(scale: f64) -> anyhow::Result<Vec<Query>> {
    let mut all = Vec::new();
    for (number, (parameters, end)) in (1..=QUERIES).zip(COMPLETIONS) {
        let text = queries::query(number).with_context(|| format!("tpchgen has no query {number}"))?;
        // PostgreSQL knows no precision of days. `:s` is the number of the client.
        let mut text = text.replace("day (3)", "day").replace(":s", "0");
        let parameters = parameters.replace("SCALE", &scale.to_string());
        let parameters: Vec<&str> = parameters.split(',').collect();
        // Backwards, because `:10` begins with `:1`.
        for (index, value) in parameters.iter().enumerate().rev() {
            text = text.replace(&format!(":{}", index + 1), value);
        }
        let statement = |word: &str| text.split(';').map(str::trim).find(|it| it.starts_with(word));
        let select = statement("select").with_context(|| format!("query {number} selects nothing"))?;
        all.push(Query {
            number,
            view: statement("create").map(str::to_owned),
            text: format!("{select}{end}"),
        });
    }
    Ok(all)
}
