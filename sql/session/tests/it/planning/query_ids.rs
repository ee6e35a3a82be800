//! An operator can learn the query ids of the statements in a function.

use syntax::normalise::query_id;

use crate::support::{connect, local, node, rows};

#[tokio::test]
async fn a_statement_of_a_function_reports_its_query_id_on_request() {
    const SETUP: &str = "CREATE TABLE t (n int); SET client_min_messages = debug1;
        CREATE FUNCTION f(low int) RETURNS void LANGUAGE plpgsql
        AS $$ BEGIN DELETE FROM t WHERE n > low + 7; END $$";

    let node = node(&local()).await;
    let session = &mut connect(&node);
    rows(session, SETUP).await.expect("the setup");
    session.take_notices();

    rows(session, "SELECT f(1)::text").await.expect("the call");
    assert!(session.take_notices().is_empty());

    rows(session, "SET compute_query_id = on; SELECT f(1)::text").await.expect("the call");
    let text = "DELETE FROM t WHERE n > low + $1";
    let messages = Vec::from_iter(session.take_notices().iter().map(|notice| notice.message.clone()));
    assert_eq!(messages, [format!("query id {}: {text}", query_id(text))]);
}
