//! Online authorities: the first one, and rotations.
//!
//! A rotation adds an authority, waits until all nodes trust it, lets it issue the certificates of links, later those of
//! the API, waits until all are replaced, and retires the others. Each step follows from the topology and the reports.

use super::report::{self, CertificateReports};
use super::submit::{RESOURCE, submit_secret_change};
use crate::service::TopologyService;
use crate::types::NewAuthority;
use api::types::Requester;
use api::{ApiResult, Problem};
use machine::control::ControlState;
use machine::control::secrets::{RedactedString, SecretChange};
use model::Topology;
use model::duration::HOUR_MS;
use model::topology::{ActiveCertificates, AuthorityRotation, CertificateUse, Fingerprint, RootCertificate, Trust};
use replica::audit_log::record::with_resource_and_values;
use replica::problems::{internal_problem, starting_problem};
use transport::CertificateAuthority;

/// The number of online authorities, when rotations overtake each other.
const ONLINE_MAX: usize = 8;
const API_AFTER_HOURS_MAX: u32 = 365 * 24;

/// Returns the authority that issues these certificates now, if this node has its key.
pub fn issuer(trust: &Trust, control: &ControlState, usage: CertificateUse) -> Option<CertificateAuthority> {
    let root = trust.online.iter().find(|root| root.key == trust.issuer(usage))?;
    CertificateAuthority::load(&root.certificate, &control.secrets.authorities.get(&root.key)?.0).ok()
}

/// Returns the cross-certificate that API servers send after a certificate of their current issuer, if there is one.
pub fn cross_certificate<'a>(trust: &Trust, control: &'a ControlState) -> Option<&'a str> {
    control.signatures.get(&trust.api_issuer).map(String::as_str).filter(|_| !trust.offline.is_empty())
}

/// Returns the short name of an authority.
pub(super) fn short_id(key: &Fingerprint) -> String {
    hex::encode(&key[..6])
}

/// Creates an authority, lists it in the topology, and returns its keys. The first one issues at once.
fn add_authority(
    service: &TopologyService,
    next: &mut Topology,
    held: ActiveCertificates,
) -> ApiResult<(Fingerprint, RedactedString)> {
    let world = &service.node.world;
    let created = match service.first_authority.get().filter(|_| next.trust.online.is_empty()) {
        Some(first) => CertificateAuthority::load(&first.certificate_pem, &first.key_pem),
        None => CertificateAuthority::create_online(&next.cluster.name, world.clock.wall_ms(), &*world.entropy),
    };
    let created = created.map_err(|error| internal_problem("an authority could not be created", &error))?;
    let root: RootCertificate =
        transport::certificate::parse_roots(created.certificate_pem()).pop().ok_or(Problem::Internal)?;
    let trust = &mut next.trust;
    let key = root.key;
    if trust.online.is_empty() {
        trust.offline = held.roots;
        trust.link_issuer = key;
        trust.api_issuer = key;
    }
    trust.online.push(root);
    Ok((key, RedactedString(created.key_pem())))
}

/// Stores the key of the first authority, before the adoption commits the topology that lists it.
pub(super) async fn add_at_adoption(
    service: &TopologyService,
    next: &mut Topology,
    held: ActiveCertificates,
) -> ApiResult<()> {
    let (key, private) = add_authority(service, next, held)?;
    let draft = service.system_draft(audit::Action::AuthorityCreate, RESOURCE.into(), &short_id(&key));
    submit_secret_change(service, SecretChange::AddAuthority { key, private, update: None }, Vec::new(), draft).await
}

impl TopologyService {
    /// Creates an online authority if an adopted cluster has none, as after a restore.
    pub(crate) async fn ensure_authority(&self) -> ApiResult<()> {
        let topology = self.node.topology();
        if !topology.is_adopted() || !topology.trust.online.is_empty() {
            return Ok(());
        }
        let Some(held) = report::local_certificates(self) else { return Ok(()) };
        let mut next = topology.next();
        let (key, private) = add_authority(self, &mut next, held)?;
        let draft = self.system_draft(audit::Action::AuthorityCreate, RESOURCE.into(), &short_id(&key));
        submit_secret_change(
            self,
            SecretChange::AddAuthority { key, private, update: Some(next.into()) },
            Vec::new(),
            draft,
        )
        .await
    }
}

/// Starts a rotation. It supersedes a running one, whose authority may have been stolen meanwhile.
pub(super) async fn rotate(service: &TopologyService, requester: &Requester, request: &NewAuthority) -> ApiResult<()> {
    let node = &service.node;
    let hours = request.api_after_hours;
    if hours > API_AFTER_HOURS_MAX {
        return Err(Problem::invalid("api_after_hours", format!("at most {API_AFTER_HOURS_MAX}")));
    }
    let held = report::local_certificates(service).ok_or_else(|| Problem::conflict("this node has no certificates"))?;
    service.adopt(requester).await?;
    service.ensure_authority().await?;
    node.confirmed_now_ms().await.ok_or_else(starting_problem)?;
    let mut next = node.topology().next();
    if next.trust.online.len() >= ONLINE_MAX {
        return Err(Problem::conflict("too many rotations are unfinished: see what the last one waits for"));
    }
    let (key, private) = add_authority(service, &mut next, held)?;
    let drops_offline = request.drop_offline || next.trust.rotation.is_some_and(|running| running.drops_offline);
    let api_from_ms = node.world.clock.wall_ms() + u64::from(hours) * HOUR_MS;
    next.trust.rotation = Some(AuthorityRotation { api_from_ms, drops_offline });
    let suffix = if drops_offline { ", and drop the offline one" } else { "" };
    let effect = format!("replace the online authority, for clients after {hours} h{suffix}");
    let values = serde_json::json!({"change": effect, "authority": short_id(&key)});
    let draft = with_resource_and_values(
        node.caller_draft(requester, audit::Action::AuthorityRotate),
        RESOURCE.into(),
        &values,
    );
    submit_secret_change(
        service,
        SecretChange::AddAuthority { key, private, update: Some(next.into()) },
        vec![effect],
        draft,
    )
    .await
}

/// Returns the things that a rotation waits for before its next step.
pub(super) fn rotation_waits(topology: &Topology, reports: &CertificateReports, now_ms: u64) -> Vec<String> {
    let trust = &topology.trust;
    if waits_for_clients(trust, now_ms) {
        return vec!["the time that clients get to trust the new authority".into()];
    }
    let wait_reason = |id: &model::NodeId| {
        let reason = match reports.get(id) {
            None => "does not respond: start, remove or revoke it",
            Some(report) if report.newest_authority != trust.online.last().map(|root| root.key) => {
                "lacks the new authority"
            }
            Some(_) if !trust.uses_newest_issuer(CertificateUse::Api) => return None,
            Some(report)
                if trust.is_superseded(CertificateUse::Link, report.held.link.signed_by)
                    || trust.is_superseded(CertificateUse::Api, report.held.api.signed_by) =>
            {
                "has not replaced its certificates"
            }
            Some(_) => return None,
        };
        Some(format!("{} {reason}", topology.node_name(*id)))
    };
    topology.members.keys().filter(|id| !trust.revoked.contains(*id)).filter_map(wait_reason).collect()
}

fn waits_for_clients(trust: &Trust, now_ms: u64) -> bool {
    trust.uses_newest_issuer(CertificateUse::Link)
        && trust.rotation.is_some_and(|rotation| now_ms < rotation.api_from_ms)
}

/// Takes the next step of a rotation, and returns its description.
fn step_rotation(trust: &mut Trust) -> Option<&'static str> {
    let rotation = trust.rotation?;
    let newest = trust.online.last()?.key;
    if trust.link_issuer != newest {
        trust.link_issuer = newest;
        return Some("the new authority issues the certificates of links");
    }
    if trust.api_issuer != newest {
        trust.api_issuer = newest;
        return Some("the new authority issues the certificates of the API");
    }
    let older = trust.online.len() - 1;
    trust.retired.extend(trust.online.drain(..older));
    if rotation.drops_offline {
        trust.retired.append(&mut trust.offline);
    }
    trust.rotation = None;
    Some("the old authorities are retired")
}

/// Commits the next step of a rotation, if it waits for nothing.
pub(super) async fn advance(service: &TopologyService) -> ApiResult<()> {
    let topology = service.node.topology();
    let now_ms = service.node.world.clock.wall_ms();
    if topology.trust.rotation.is_none() || waits_for_clients(&topology.trust, now_ms) {
        return Ok(());
    }
    let reports = report::collect(&service.node, &topology).await;
    let mut next = topology.next();
    let Some(text) = step_rotation(&mut next.trust).filter(|_| rotation_waits(&topology, &reports, now_ms).is_empty())
    else {
        return Ok(());
    };
    service.commit(next.into(), service.system_draft(audit::Action::AuthorityRotate, RESOURCE.into(), text)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::report::CertificateReport;
    use model::NodeId;
    use model::topology::{ActiveCertificate, CertificateIssuer, Member};

    #[test]
    fn ca_rotation_waits_for_clients_and_all_unrevoked_nodes() {
        let [offline, old, new] = [1, 2, 3].map(|byte| RootCertificate { key: [byte; 32], certificate: String::new() });
        let active = NodeId::new(1);
        let revoked = NodeId::new(2);
        let trust = Trust {
            offline: vec![offline.clone()],
            online: vec![old.clone(), new.clone()],
            link_issuer: old.key,
            api_issuer: old.key,
            rotation: Some(AuthorityRotation { api_from_ms: 10, drops_offline: true }),
            revoked: [revoked].into(),
            ..Trust::default()
        };
        let members = [active, revoked].map(|id| (id, Member::default())).into();
        let mut topology = Topology { members, trust, ..Topology::default() };
        assert_eq!(rotation_waits(&topology, &CertificateReports::new(), 0).len(), 1);
        let mut try_step = |newest: &RootCertificate, link, api, now_ms| {
            let held = |signed_by| ActiveCertificate { key: [0; 32], signed_by, expires_ms: 0 };
            let held = ActiveCertificates { link: held(link), api: held(api), roots: Vec::new() };
            let reports: CertificateReports =
                [(active, CertificateReport { held, newest_authority: Some(newest.key) })].into();
            rotation_waits(&topology, &reports, now_ms).is_empty() && step_rotation(&mut topology.trust).is_some()
        };
        let by_old = CertificateIssuer::Online(old.key);
        let by_new = CertificateIssuer::Online(new.key);
        assert!(!try_step(&old, by_old, by_old, 0) && try_step(&new, by_old, by_old, 0), "links");
        assert!(!try_step(&new, by_new, by_old, 9) && try_step(&new, by_new, by_old, 10), "the API");
        assert!(!try_step(&new, by_new, by_old, 10) && !try_step(&new, CertificateIssuer::Offline, by_new, 10));
        assert!(try_step(&new, by_new, CertificateIssuer::Foreign, 10), "the operator's own certificate stays");
        let Trust { online, retired, rotation, .. } = topology.trust;
        assert_eq!((online, retired, rotation), (vec![new], vec![old, offline], None));
    }
}
