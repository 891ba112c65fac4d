//! Creates, changes, renews and revokes users.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::access::Role;
use model::{ApiUser, Timestamp, UserCertificate};

use crate::state::{ApplyError, Draft, UpdateUser, UserCa, Users};

const KIND: &str = "user";
const USERS_MAX: usize = 1000;
const STACKS_MAX: usize = 32;
/// The maximum number of valid certificates of one user.
const CERTIFICATES_MAX: usize = 8;
const SERVER_NAMES_MAX: usize = 64;
/// The maximum length of a common name in bytes (RFC 5280, `ub-common-name`).
const NAME_MAX: usize = 64;

/// Returns why the role and the stacks of `user` do not fit together. `flag` is the one that adds a stack.
fn problem_with_rights(user: &ApiUser, flag: &str) -> Option<String> {
    Some(match (user.role, user.stacks.len()) {
        (Role::Deployer, 0) => format!("a deployer needs at least one stack: add {flag}"),
        (Role::Admin, 1..) => format!("an admin cannot be limited to stacks: remove {flag}"),
        (Role::Viewer | Role::Admin, _) if user.read_all => "--read-all applies only to a deployer: remove it".into(),
        (_, stacks) if stacks > STACKS_MAX => format!("at most {STACKS_MAX} stacks are allowed"),
        _ => return None,
    })
}

/// Returns the reason why `user` cannot be added to `users`, if any.
fn problem(users: &Users, user: &ApiUser, ca: &UserCa) -> Option<String> {
    Some(match problem_with_rights(user, "--stack") {
        Some(reason) => reason,
        _ if user.name.len() > NAME_MAX => format!("the name is longer than {NAME_MAX} characters"),
        _ if users.by_name.len() >= USERS_MAX && !users.by_name.contains_key(&user.name) => {
            format!("the cluster already has {USERS_MAX} users: revoke some, such as the expired ones")
        }
        _ if user.previous.len() >= CERTIFICATES_MAX => {
            format!("it already has {CERTIFICATES_MAX} valid certificates: pass --overlap, which ends the oldest now")
        }
        _ if ca.server_names.len() > SERVER_NAMES_MAX => {
            format!("bundles already name {SERVER_NAMES_MAX} different hosts: pass one of them to --address")
        }
        _ if users.ca.as_ref().is_some_and(|current| current.certificate != ca.certificate) => {
            "the user CA was replaced concurrently: try again".into()
        }
        _ => return None,
    })
}

/// Returns the certificates of `user` that stay valid after a renewal at `now`.
fn overlapping(user: &ApiUser, overlap_until: Option<Timestamp>, now: Timestamp) -> Vec<UserCertificate> {
    let mut kept = user.previous.clone();
    kept.push(UserCertificate { pem: user.certificate.clone(), expires_at: user.expires_at });
    for certificate in &mut kept {
        certificate.expires_at = overlap_until.unwrap_or(certificate.expires_at).min(certificate.expires_at);
    }
    kept.retain(|certificate| certificate.expires_at > now);

    // Otherwise, a user at the limit could be renewed only by ending the certificate that it uses.
    if overlap_until.is_some() && kept.len() >= CERTIFICATES_MAX {
        kept.remove(0);
    }
    kept
}

pub(crate) fn create_user(draft: &mut Draft, user: &ApiUser, ca: &UserCa) -> Result<(), ApplyError> {
    model::check_object_name(KIND, &user.name)?;
    user.stacks.iter().try_for_each(|stack| model::check_project_name(stack))?;
    let users = &mut draft.state.users;
    let name = user.name.clone();
    if let Some(reason) = problem(users, user, ca) {
        return Err(ApplyError::Invalid { kind: KIND, name, reason });
    }
    if users.by_name.get(&name).is_some_and(|existing| !existing.is_expired(draft.now)) {
        return Err(ApplyError::AlreadyExists { kind: KIND, name });
    }

    users.ca = Some(Arc::new(ca.clone()));
    users.by_name.insert(name, Arc::new(user.clone()));
    audit_user(draft, "create", &user.name, describe_rights(user));
    Ok(())
}

fn describe_rights(user: &ApiUser) -> BTreeMap<String, String> {
    let stacks: String = user.stacks.iter().flat_map(|stack| [" ", stack.as_str()]).collect();
    let reads = if user.read_all { " (reads all)" } else { "" };
    [("detail".into(), format!("{}{stacks}{reads}", user.role))].into()
}

pub(crate) fn update_user(draft: &mut Draft, change: &UpdateUser) -> Result<(), ApplyError> {
    let UpdateUser { name, role, add_stacks, remove_stacks, read_all } = change;
    let invalid = |reason: String| ApplyError::Invalid { kind: KIND, name: name.clone(), reason };
    let users = &mut draft.state.users;
    let old = users.by_name.get(name).ok_or_else(|| ApplyError::NotFound { kind: KIND, name: name.clone() })?;

    // A typo must not look like a revocation.
    if let Some(stack) = remove_stacks.iter().find(|stack| !old.stacks.contains(*stack)) {
        return Err(invalid(format!("it does not have the stack {stack:.200}; `orca user ls` lists its stacks")));
    }
    add_stacks.iter().try_for_each(|stack| model::check_project_name(stack))?;

    let role = role.unwrap_or(old.role);
    let kept = old.stacks.iter().filter(|stack| role != Role::Admin && !remove_stacks.contains(stack));
    let user = ApiUser {
        role,
        stacks: kept.chain(add_stacks).cloned().collect(),
        read_all: read_all.unwrap_or(old.read_all && role == Role::Deployer),
        ..ApiUser::clone(old)
    };
    if role == Role::Viewer && user.stacks.is_empty() && !old.stacks.is_empty() {
        return Err(invalid("a viewer without stacks would read all of them: revoke it, or add another stack".into()));
    }
    if let Some(reason) = problem_with_rights(&user, "--stack-add") {
        return Err(invalid(reason));
    }

    if user != **old {
        let rights = describe_rights(&user);
        users.by_name.insert(name.clone(), Arc::new(user));
        audit_user(draft, "update", name, rights);
    }
    Ok(())
}

pub(crate) fn renew_user(
    draft: &mut Draft,
    name: &str,
    certificate: &UserCertificate,
    overlap_until: Option<Timestamp>,
    ca: &UserCa,
) -> Result<(), ApplyError> {
    let users = &mut draft.state.users;
    let old = users.by_name.get(name).ok_or_else(|| ApplyError::NotFound { kind: KIND, name: name.into() })?;
    let user = ApiUser {
        certificate: certificate.pem.clone(),
        expires_at: certificate.expires_at,
        previous: overlapping(old, overlap_until, draft.now),
        ..ApiUser::clone(old)
    };
    if let Some(reason) = problem(users, &user, ca) {
        return Err(ApplyError::Invalid { kind: KIND, name: name.into(), reason });
    }

    users.ca = Some(Arc::new(ca.clone()));
    users.by_name.insert(name.into(), Arc::new(user));
    audit_user(draft, "renew", name, BTreeMap::new());
    Ok(())
}

pub(crate) fn revoke_user(draft: &mut Draft, name: &str) -> Result<(), ApplyError> {
    draft.state.users.by_name.remove(name).ok_or_else(|| ApplyError::NotFound { kind: KIND, name: name.into() })?;
    audit_user(draft, "revoke", name, BTreeMap::new());
    Ok(())
}

pub(crate) fn revoke_all_users(draft: &mut Draft) -> Result<(), ApplyError> {
    // One event for all users, because one for each could evict the rest of the audit log.
    if std::mem::take(&mut draft.state.users).ca.is_some() {
        audit_user(draft, "revoke", "*", BTreeMap::new());
    }
    Ok(())
}

fn audit_user(draft: &mut Draft, action: &str, name: &str, attributes: BTreeMap<String, String>) {
    draft.audit_setting(KIND, action, name, attributes);
}

#[cfg(test)]
mod tests {
    use model::SecretData;

    use super::*;
    use crate::rules::apply::apply;
    use crate::state::codec::{decode_state, encode_state};
    use crate::state::{Command, Entry, State, UserRejection};
    use crate::test_fixture::assert_log_records;

    fn ann(certificate: &str) -> ApiUser {
        ApiUser {
            name: "ann".into(),
            role: Role::Deployer,
            stacks: ["shop".into()].into(),
            read_all: false,
            certificate: certificate.into(),
            created_at: Timestamp(1),
            expires_at: Timestamp(10),
            previous: Vec::new(),
            created_by: String::new(),
        }
    }

    #[test]
    fn update_never_widens_a_users_rights_by_accident() {
        let update = |role, add: &[&str], remove: &[&str]| {
            let list = |stacks: &[&str]| stacks.iter().map(|stack| (*stack).to_owned()).collect();
            let change = UpdateUser {
                name: "ann".into(),
                role,
                add_stacks: list(add),
                remove_stacks: list(remove),
                read_all: None,
            };
            let mut world = crate::test_fixture::TestCluster::new(1);
            world.apply([create(ann("1"), "ca")]);
            let result = world.try_apply([Command::UpdateUser(change.into())]).map_err(|error| error.to_string());
            result.map(|_| Vec::from_iter(world.state.users.by_name["ann"].stacks.clone()))
        };

        assert_eq!(update(None, &["blog"], &["shop"]).unwrap(), ["blog"]);
        assert_eq!(update(Some(Role::Viewer), &[], &[]).unwrap(), ["shop"]);
        assert!(update(Some(Role::Admin), &[], &[]).unwrap().is_empty());
        assert!(update(None, &[], &["shop"]).unwrap_err().contains("at least one stack"));
        assert!(update(None, &[], &["shpo"]).unwrap_err().contains("does not have the stack"));
        assert!(update(Some(Role::Viewer), &[], &["shop"]).unwrap_err().contains("would read all"));
    }

    fn create(user: ApiUser, ca: &str) -> Command {
        let ca = UserCa { certificate: ca.into(), key: SecretData::new(vec![1]), server_names: ["m1".into()].into() };
        Command::CreateUser { user: Box::new(user), ca: Box::new(ca) }
    }

    /// Applies a command. Also checks the encodings that the log, snapshots and backups use.
    fn run(state: &mut State, now: i64, command: Command) -> Result<(), String> {
        let entry = Entry::new(Timestamp(now), vec![command]);
        let before = state.clone();
        apply(state, &entry).map_err(|error| error.to_string())?;
        assert_log_records(&before, state);
        assert_eq!(decode_state(&encode_state(state)).unwrap(), *state);
        Ok(())
    }

    #[test]
    fn name_is_reusable_after_revocation_or_expiry_but_the_certificate_is_not() {
        let mut state = State::default();
        let rejection = |state: &State, pem, now| state.users.authenticate("ann", pem, Timestamp(now)).err();
        run(&mut state, 1, create(ann("first"), "ca")).unwrap();
        assert_eq!(run(&mut state, 2, create(ann("second"), "ca")).unwrap_err(), "user ann already exists");
        run(&mut state, 3, Command::RevokeUser { name: "ann".into() }).unwrap();
        run(&mut state, 4, create(ann("second"), "ca")).unwrap();
        assert_eq!(rejection(&state, "first", 9), Some(UserRejection::Revoked));
        assert_eq!(rejection(&state, "second", 9), None);
        assert_eq!(rejection(&state, "second", 10), Some(UserRejection::Expired));
        run(&mut state, 10, create(ann("third"), "ca")).unwrap();
    }

    fn renew(pem: &str, overlap_until: Option<i64>) -> Command {
        Command::RenewUser {
            name: "ann".into(),
            certificate: UserCertificate { pem: pem.into(), expires_at: Timestamp(100) },
            overlap_until: overlap_until.map(Timestamp),
            ca: Box::new(UserCa { certificate: "ca".into(), ..UserCa::default() }),
        }
    }

    fn accepted(state: &State, now: i64) -> Vec<&'static str> {
        let all = ["first", "second", "third"].into_iter();
        all.filter(|pem| state.users.authenticate("ann", pem, Timestamp(now)).is_ok()).collect()
    }

    #[test]
    fn renewal_keeps_earlier_certificates_until_the_overlap_or_a_revocation_ends_them() {
        let mut state = State::default();
        run(&mut state, 1, create(ann("first"), "ca")).unwrap();
        run(&mut state, 2, renew("second", None)).unwrap();
        assert_eq!(accepted(&state, 9), ["first", "second"]);

        run(&mut state, 3, renew("third", Some(20))).unwrap();
        assert_eq!(accepted(&state, 10), ["second", "third"], "an overlap extends no certificate");
        assert_eq!(accepted(&state, 20), ["third"]);

        run(&mut state, 4, Command::RevokeUser { name: "ann".into() }).unwrap();
        assert_eq!(run(&mut state, 5, renew("third", None)).unwrap_err(), "no such user: ann");
        assert!(accepted(&state, 5).is_empty());
    }

    #[test]
    fn certificates_of_a_user_are_bounded() {
        let mut state = State::default();
        run(&mut state, 1, create(ann("first"), "ca")).unwrap();
        for _ in 1..CERTIFICATES_MAX {
            run(&mut state, 2, renew("second", None)).unwrap();
        }

        assert!(run(&mut state, 3, renew("third", None)).unwrap_err().contains("--overlap"));
        run(&mut state, 3, renew("third", Some(20))).unwrap();
        assert_eq!(accepted(&state, 3), ["second", "third"]);
    }

    #[test]
    fn ca_changes_only_after_all_users_are_revoked() {
        let mut state = State::default();
        run(&mut state, 1, create(ann("first"), "old")).unwrap();
        assert!(run(&mut state, 2, create(ann("second"), "new")).unwrap_err().contains("user CA"));
        run(&mut state, 3, Command::RevokeAllUsers).unwrap();
        run(&mut state, 4, create(ann("second"), "new")).unwrap();
    }

    #[test]
    fn invalid_users_are_rejected() {
        for (user, expected) in [
            (ApiUser { name: "root@host".into(), ..ann("") }, "not a valid user name"),
            (ApiUser { name: "a".repeat(65), ..ann("") }, "longer than"),
            (ApiUser { stacks: [].into(), ..ann("") }, "add --stack"),
            (ApiUser { stacks: ["*".into()].into(), ..ann("") }, "not a valid project name"),
            (ApiUser { role: Role::Admin, ..ann("") }, "remove --stack"),
            (ApiUser { role: Role::Viewer, read_all: true, ..ann("") }, "only to a deployer"),
        ] {
            let error = run(&mut State::default(), 1, create(user, "ca")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
