use super::*;

fn reading(tasks: &[(&str, Part, u64)], ended_millis: u64) -> Reading {
    let task = |(path, part, millis): &(&str, Part, u64)| (path.into(), (*part, Duration::from_millis(*millis)));
    Reading {
        tasks: tasks.iter().map(task).collect(),
        ended: Duration::from_millis(ended_millis),
    }
}

fn millis(split: &Split) -> [u128; 4] {
    Part::ALL.map(|part| split.of(part).as_millis())
}

#[test]
fn processes_and_threads_are_told_apart_by_their_names() {
    for (title, part) in [
        (
            "postgres: walsender synapse app [local] START_REPLICATION\0",
            Part::Decoding,
        ),
        ("postgres: walwriter \0", Part::Backends),
        ("postgres: postgres app [local] idle\0", Part::Backends),
        ("", Part::Backends),
    ] {
        assert_eq!(Part::of_process(title), part, "{title}");
    }
    for (name, part) in [
        ("endpoint\n", Part::Endpoint),
        ("iou-wrk-4711\n", Part::Endpoint),
        ("tokio-rt-worker\n", Part::Daemon),
        ("synapsed\n", Part::Daemon),
    ] {
        assert_eq!(Part::of_thread(name), part, "{name}");
    }
}

#[test]
fn each_part_gets_what_its_tasks_have_spent_and_a_new_task_counts_whole() {
    let before = [
        ("1", Part::Backends, 10),
        ("2", Part::Decoding, 20),
        ("3", Part::Endpoint, 30),
    ];
    let after = [
        ("1", Part::Backends, 11),
        ("2", Part::Decoding, 22),
        ("3", Part::Endpoint, 34),
        ("4", Part::Daemon, 8),
        ("5", Part::Backends, 16),
    ];
    let split = reading(&after, 500).since(&reading(&before, 500));
    assert_eq!(millis(&split), [17, 2, 4, 8]);
    assert_eq!(split.total(), Duration::from_millis(31));
}

#[test]
fn a_process_that_has_ended_counts_only_with_its_time_after_the_first_reading() {
    let before = reading(&[("1", Part::Backends, 100), ("2", Part::Daemon, 7)], 500);
    assert_eq!(millis(&reading(&[], 630).since(&before)), [30, 0, 0, 0]);
    assert_eq!(millis(&reading(&[], 590).since(&before)), [0; 4], "ticks round down");
}

#[test]
fn a_running_process_is_found_by_its_lock_file_and_read() {
    let (dir, own) = (tempfile::tempdir().unwrap(), std::process::id().cast_signed());
    assert!(Processes::find(dir.path(), None).is_err());
    fs::write(dir.path().join("postmaster.pid"), format!("{own}\n/data\n")).unwrap();
    let read = Processes::find(dir.path(), Some(own)).unwrap().read().unwrap();
    for (path, part) in [
        (format!("/proc/{own}"), Part::Backends),
        (format!("/proc/{own}/task/{own}"), Part::Daemon),
    ] {
        assert_eq!(read.tasks[Path::new(&path)].0, part, "{path}");
    }
}
