//! Tests of how an object server pauses commits at the start of a backup.

use std::time::{Duration, Instant};

use super::{Answer, Code, ObjectServer, Question, code, fresh_id, pb, puts, rules, run};

fn maintenance(request: pb::maintenance::Request) -> Question {
    let request = Some(request);
    Question::Maintenance(pb::Maintenance { request })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_pause_delays_commits_ends_by_itself_and_is_not_confirmed() {
    use pb::maintenance::Request;
    let server = ObjectServer::start(rules(Vec::new(), Vec::new())).await;
    let mut wire = server.local().await;
    let start = Instant::now();
    let answer = wire.ask(maintenance(Request::BeginBackup(true))).await;
    let Answer::Maintenance(pb::MaintenanceReply {
        reply: Some(pb::maintenance_reply::Reply::Paused(paused)),
    }) = answer
    else {
        panic!("{answer:?}");
    };
    let answer = wire.ask(run(fresh_id(1), puts(["a"]))).await;
    assert_eq!(answer, Answer::Committed(1));
    assert!(start.elapsed() >= Duration::from_secs(2), "no pause");

    let resume = Request::Backup(pb::BackupStep {
        token: paused.token,
        kind: pb::backup_step::Kind::Resume.into(),
        number: 0,
    });
    let answer = wire.ask(maintenance(resume)).await;
    assert_eq!(code(&answer), Some(Code::Withdrawn), "{answer:?}");
}
