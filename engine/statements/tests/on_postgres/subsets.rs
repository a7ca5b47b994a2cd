//! The rows of a table that satisfy a condition.

use synapse_engine_statements::Subset;

use crate::fixture::{answer, with_table};

#[tokio::test]
async fn a_deletion_is_cut_by_rows_however_many_pages_they_lie_on() {
    let fill = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 100000)";
    let (_server, client, t) = with_table(fill).await;
    // 1,000 rows lie on the first five pages, and 99 on the 440 after them.
    let subset = Subset::new(t, Vec::new(), "(t.id <= 1000 OR t.id % 1000 = 0)".to_owned());
    let pages = subset.pages(&client).await.unwrap().unwrap();
    let (mut page, mut left) = (0, Vec::new());
    while page < pages {
        page = subset.delete_on(&client, page..page + 300, 400).await.unwrap();
        left.push(answer(&client, "SELECT count(*) FROM public.t").await);
    }
    assert_eq!(left, ["99600", "99200", "98933", "98901"]);
    assert_eq!(subset.pages(&client).await.unwrap(), None);
}
