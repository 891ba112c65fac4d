//! Creates, renews and revokes users.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::access::Role;
use model::{ApiUser, Timestamp, UserCertificate};

use crate::state::{ApplyError, Draft, UserCa, Users};

const KIND: &str = "user";
const USERS_MAX: usize = 1000;
const STACKS_MAX: usize = 32;
/// The maximum number of valid certificates of one user.
const CERTIFICATES_MAX: usize = 8;
const SERVER_NAMES_MAX: usize = 64;
/// The maximum length of a common name in bytes (RFC 5280, `ub-common-name`).
const NAME_MAX: usize = 64;

/// Returns the reason why `user` cannot be added to `users`, if any.
fn problem(users: &Users, user: &ApiUser, ca: &UserCa) -> Option<String> {
    Some(match (user.role, user.stacks.len()) {
        (Role::Deployer, 0) => "a deployer needs at least one stack: add --stack".into(),
        (Role::Admin, 1..) => "an admin cannot be limited to stacks: remove --stack".into(),
        (Role::Viewer | Role::Admin, _) if user.read_all => "--read-all applies only to a deployer: remove it".into(),
        (_, stacks) if stacks > STACKS_MAX => format!("at most {STACKS_MAX} stacks are allowed"),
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
    let stacks: String = user.stacks.iter().flat_map(|stack| [" ", stack.as_str()]).collect();
    let reads = if user.read_all { " (reads all)" } else { "" };
    audit_user(draft, "create", &user.name, [("detail".into(), format!("{}{stacks}{reads}", user.role))].into());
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
        }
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
