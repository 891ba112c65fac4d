//! Parsing and diagnostics.

use super::*;

#[test]
fn each_unread_field_gets_one_warning_and_defaults_get_none() {
    let pod = "tolerations: [{key: a}, {key: b}], schedulerName: default-scheduler, affinity: {podAffinity: null}";
    let warnings = converted(&web(pod, "resources: {limits: {cpu: 1, hugepages-2Mi: 2Mi}}")).warnings;

    assert_eq!(warnings.len(), 2);
    assert_eq!(warnings[0].path, "spec.template.spec.containers[0].resources.limits.hugepages-2Mi");
    let expected = "in.yaml:2: Deployment/web: spec.template.spec.tolerations: has no effect: nodes have no taints";
    assert_eq!(warnings[1].to_string(), expected);
}

#[test]
fn invalid_input_is_located() {
    assert_rejected(&web("", "comand: [a]"), "containers[0].comand: unknown field, did you mean \"command\"?");
    assert_rejected(&web("", "env: [{name: A, value: 1}]"), "env[0].value: expected a string");
    assert_rejected(&web("", "resources: {limits: {cpu: 1e99x}}"), "cpu: expected a quantity");
    assert_rejected(&workload("Deploymnt", "web", [""; 3]), "did you mean \"Deployment\"?");
    assert_rejected(&workload("Deployment", "../a", [""; 3]), "metadata.name: expected a name");
    assert_rejected("", "nothing to run");
}

#[test]
fn errors_do_not_quote_secrets() {
    for body in ["data: {a: hunter2!}", "data: hunter2", "stringData: {a: *hunter2}", "data: {a: !!int hunter2}"] {
        let text = web("", "envFrom: [{secretRef: {name: db}}]") + &object("v1", "Secret", "db", body);
        assert_rejected(&text, "in.yaml:4: ");
    }
}

#[test]
fn helm_output_is_read_as_kubectl_does() {
    let container = "image: last, tty: yes, env: [null, {name: DAY, value: 2024-01-01}], ports: null, \
        securityContext: {runAsUser: 1.00066e+09}, \
        resources: {limits: {cpu: 0.5, memory: 1.5Gi}, requests: {cpu: 100m}}";
    let list = format!(r#"{{"kind": "List", "items": [{}]}}"#, web("", container).trim_start_matches('-'));
    let web = service(&format!("---\n# Source: empty.yaml\n---\n{list}"), "web");

    assert_eq!(web["image"], "last");
    assert_eq!(web["tty"], true);
    assert_eq!(web["user"], "1000660000");
    assert_eq!(web["environment"], json!({"DAY": "2024-01-01"}));
    assert_eq!(web["deploy"]["resources"]["reservations"], json!({"cpus": "0.1", "memory": "1536M"}));
}

#[test]
fn aliases_and_variables_cannot_expand_without_bound() {
    let levels = Vec::from_iter((1..60).map(|n| format!("- &a{n} [*a{0}, *a{0}]", n - 1)));
    assert_rejected(&format!("- &a0 x\n{}", levels.join("\n")), "excessive aliasing");
    assert_rejected(&web("", &format!("env: [{}]", "{name: A, value: $(A)$(A)},".repeat(60))), "more than 1 MiB");
}

#[test]
fn custom_resources_need_their_flag() {
    let text = web("", "") + &object("serving.knative.dev/v1", "Service", "other", "");
    assert_rejected(&text, "--ignore-custom-resources");

    let options = Options { ignore_custom_resources: true, ..Options::default() };
    assert_eq!(attempt(&text, &options).unwrap().warnings.len(), 1);
}

#[test]
fn only_a_pod_with_a_token_and_a_role_needs_the_api_server() {
    let body = "roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: ServiceAccount, name: reader}]";
    let binding = object("rbac.authorization.k8s.io/v1", "RoleBinding", "read", body);
    converted(&(web("", "") + &binding));
    converted(&(web("serviceAccountName: reader, automountServiceAccountToken: false", "") + &binding));

    let text = web("serviceAccountName: reader", "") + &binding;
    assert_rejected(&text, "--ignore-api-access");
    assert_eq!(attempt(&text, &Options { ignore_api_access: true, ..Options::default() }).unwrap().warnings.len(), 1);
}

#[test]
fn an_unused_secret_must_be_valid() {
    assert_rejected(&(web("", "") + &object("v1", "Secret", "db", "data: {a: 'hunter2!'}")), "base64");
}

#[test]
fn small_manifests_cannot_expand_without_limit() {
    let many =
        |count: usize, each: &dyn Fn(String) -> String| String::from_iter((0..count).map(|at| each(format!("n{at}"))));
    let map = object("v1", "ConfigMap", "big", &format!("data: {{KEY: {}}}", "x".repeat(900_000)));
    let users = |pod: &str, container: &str| many(200, &|name| workload("Deployment", &name, ["", pod, container]));

    let copied = users("", "envFrom: [{configMapRef: {name: big}}]");
    let message = attempt(&(map.clone() + &copied), &Options::default()).unwrap_err().to_string();
    assert_eq!(message.lines().count(), 1, "{message}");
    assert!(message.contains("expand to more than 128 MiB"), "{message}");

    let mounted = users("volumes: [{name: v, configMap: {name: big}}]", "volumeMounts: [{name: v, mountPath: /v}]");
    assert_eq!(converted(&(map + &mounted)).document["configs"].as_object().unwrap().len(), 1);
}
