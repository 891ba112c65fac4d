use api::control::{PlanAction, PlanResponse, ServicePlan, TaskPlan};
use model::{
    CanaryPhase, CanaryStatus, Meta, Revision, Service, ServiceId, ServiceKind, ServiceMode, ServiceSpec, Timestamp,
    UpdateConfig, UpdateState, UpdateStatus,
};

use super::preview::{Effect, MAX_TASKS, Preview, quote};
use super::service::{self, applicable, revision_of};

fn web(mode: ServiceMode) -> Service {
    let spec = ServiceSpec {
        name: "web".into(),
        mode,
        kind: ServiceKind::Swarm(UpdateConfig::default()),
        ..Default::default()
    };
    Service::new(ServiceId::from_random(1), Meta::default(), spec, false)
}

fn with_canary(phase: CanaryPhase) -> Service {
    let service = web(ServiceMode::default());
    let canary = Some(Box::new(CanaryStatus { phase, ..CanaryStatus::default() }));
    let update = Some(UpdateStatus { canary, ..UpdateStatus::started(UpdateState::Updating, Timestamp(1)) });
    let revisions = vec![Revision { spec: service.spec.clone(), spec_version: 1 }];
    Service { update, revisions, stable: Some(1), spec_version: 2, ..service }
}

#[test]
fn actions_depend_on_the_mode_and_the_canary() {
    assert_eq!(applicable(&web(ServiceMode::default())), ["scale", "restart"]);
    assert_eq!(applicable(&web(ServiceMode::Replicated { replicas: 0 })), ["scale"]);
    assert_eq!(applicable(&web(ServiceMode::GlobalJob)), ["run"]);
    assert_eq!(applicable(&with_canary(CanaryPhase::Starting)), ["abort", "scale"]);
    assert_eq!(applicable(&with_canary(CanaryPhase::Waiting)), ["promote", "abort", "scale"]);
    assert_eq!(applicable(&with_canary(CanaryPhase::Promoted)), ["scale", "restart", "rollback"]);
    assert!(applicable(&Service { removing: true, ..web(ServiceMode::Global) }).is_empty());
}

#[test]
fn maintenance_switches_the_offer_and_outdates_a_preview() {
    let mut service = web(ServiceMode::Global);
    service.spec.routes.push(model::RouteSpec::named("a.test"));
    assert_eq!(applicable(&service), ["restart", "startMaintenance"]);
    let previewed = service::start_maintenance(&service).revision;

    service.maintenance = Some(model::Maintenance::default());
    assert_eq!(applicable(&service), ["restart", "endMaintenance"]);
    assert_ne!(service::start_maintenance(&service).revision, previewed);
}

#[test]
fn abort_does_not_roll_back_a_promoted_canary() {
    assert!(service::abort(&with_canary(CanaryPhase::Waiting), &[]).is_ok());
    assert!(service::abort(&with_canary(CanaryPhase::Promoted), &[]).is_err());
}

#[test]
fn scale_rejects_global_services_and_huge_steps() {
    assert!(service::scale(&web(ServiceMode::Global), 2).is_err());
    assert!(service::scale(&web(ServiceMode::default()), u32::MAX).is_err());
    assert!(service::scale(&web(ServiceMode::Replicated { replicas: 5000 }), 5001).is_ok());
}

#[test]
fn revision_changes_with_the_spec_but_not_with_progress() {
    let before = revision_of(&with_canary(CanaryPhase::Observing));
    let mut service = with_canary(CanaryPhase::Waiting);
    service.meta.version += 1;
    assert_eq!(revision_of(&service), before);
    service.spec.container.image = "other".into();
    assert_ne!(revision_of(&service), before);
}

#[test]
fn long_preview_counts_all_tasks_and_lists_pending_ones_first() {
    let started = TaskPlan { action: PlanAction::Started.into(), to: "id".into(), ..TaskPlan::default() };
    let mut tasks = vec![started; 150];
    tasks.push(TaskPlan { pending_reason: Some("no memory".into()), ..TaskPlan::default() });
    let plan = PlanResponse { services: vec![ServicePlan { tasks, ..Default::default() }], ..Default::default() };
    let proposal = service::scale(&web(ServiceMode::default()), 152).unwrap();
    let preview = Preview::new(proposal, plan, &["-H".into(), "unix:///a b".into()], &|_| "n1".into(), false).unwrap();
    assert_eq!(preview.command, "orca -H 'unix:///a b' service scale 'web=152'");
    assert_eq!(preview.counts, [(Effect::Pending, 1), (Effect::Start, 150)].into());
    assert_eq!((preview.tasks.len(), preview.tasks[0].effect), (MAX_TASKS, Effect::Pending));
    assert_eq!(preview.tasks[1].to.as_deref(), Some("n1"));
    assert_eq!(preview.diffs[0].changes[0].after.as_deref(), Some("152"));
}

#[test]
fn shell_reads_quoted_words_literally() {
    for word in ["", "web=3", "a b", "it's", "$(id)", "`id`", "a;b", "*", "~", "\\", "\"", "#a"] {
        let script = format!("printf '[%s]' {} end", quote(word));
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[{word}][end]"));
    }
    assert_eq!(quote("a\x03\nb"), "'a??b'");
}
