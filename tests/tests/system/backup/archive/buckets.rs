//! Slow links, private authorities, Object Lock and other vendors, with a mock of S3.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::logged::Logged;
use super::mock::Mock;
use super::*;

const RUN: &str = "run s3://b --interval 50ms";
const COMPLETE: &str = "is complete";

fn start(cluster: &Cluster, mock: &Mock, words: &str, variables: &[(&str, &str)]) -> Logged {
    let bucket = [
        ("AWS_ENDPOINT_URL", &*mock.endpoint),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    Logged::start(cluster, words, &[variables, &bucket].concat())
}

/// Starts a node with this many values of 2 MB that cannot be compressed.
fn filled(values: usize) -> Cluster {
    let (cluster, mut value) = (start_nodes(1), vec![0; 2_000_000]);
    let kvctl = cluster.kvctl();
    for key in 0..values {
        fastrand::fill(&mut value);
        ok(kvctl.run_with_input(&["set", &key.to_string(), "-", "--timeout", "60s"], &value));
    }
    cluster
}

#[test]
fn a_part_can_take_longer_than_a_node_keeps_an_idle_backup() -> Outcome {
    let (cluster, mock) = (filled(11), Mock::start(None)?);
    mock.state().bytes_per_second = Some(250_000);
    let archiver = start(&cluster, &mock, "run s3://b", &[]);
    archiver.says("the full backup", 1);
    assert!(archiver.log().contains(COMPLETE), "{}", archiver.log());
    Ok(())
}

#[test]
fn transfers_can_take_longer_than_the_time_limit() -> Outcome {
    let (cluster, mock) = (filled(6), Mock::start(None)?);
    // The upload takes 6 s, which is more than the limit with the allowance for buffers.
    mock.state().bytes_per_second = Some(2_000_000);
    let limit = [("AWS_TIMEOUT", "500ms")];
    start(&cluster, &mock, RUN, &limit).says(COMPLETE, 1);
    start(&cluster, &mock, "extract s3://b state", &limit).ends(0, "extracted 6 keys");
    Ok(())
}

#[test]
fn a_server_without_progress_is_an_error() -> Outcome {
    let cluster = start_nodes(1);
    // Before the head of an answer, and within its body.
    let runs = [0, 160].map(|bytes| {
        let mock = Mock::start(None).expect("a port");
        mock.state()
            .files
            .insert("archive.json".to_owned(), vec![b' '; 1000]);
        mock.state().stalls_after = Some(bytes);
        start(&cluster, &mock, "status s3://b", &[("AWS_TIMEOUT", "200ms")])
    });
    for run in runs {
        run.ends(3, "no progress for 200ms");
    }
    Ok(())
}

/// The form of `openssl req -x509 -subj /CN=NAME`.
fn authority(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

/// Starts a server with a certificate of this issuer, or a self-signed one. Writes the root to `trusted.pem`.
fn with_tls(cluster: &Cluster, own: &CertificateParams, issuer: Option<CertificateParams>) -> Outcome<Mock> {
    let (key, issuer_key) = (KeyPair::generate()?, KeyPair::generate()?);
    let (certificate, root) = match issuer {
        Some(issuer) => (
            own.signed_by(&key, &Issuer::from_params(&issuer, &issuer_key))?,
            issuer.self_signed(&issuer_key)?,
        ),
        None => own.self_signed(&key).map(|own| (own.clone(), own))?,
    };
    fs::write(cluster.directory().join("trusted.pem"), root.pem())?;
    let config = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.into()],
            PrivateKeyDer::try_from(key.serialize_der())?,
        )?;
    Ok(Mock::start(Some(config))?)
}

#[test]
fn a_private_authority_or_a_self_signed_certificate_is_trusted_from_a_file() -> Outcome {
    let cluster = start_nodes(1);
    let for_host = CertificateParams::new(["127.0.0.1".to_owned()])?;
    let mut with_names = authority("storage");
    with_names
        .subject_alt_names
        .clone_from(&for_host.subject_alt_names);
    for (own, issuer) in [
        (for_host, Some(authority("private"))),
        (with_names, None),
        (authority("127.0.0.1"), None),
    ] {
        let mock = with_tls(&cluster, &own, issuer)?;
        let unknown = start(&cluster, &mock, "status s3://b", &[]);
        start(&cluster, &mock, RUN, &[("AWS_CA_BUNDLE", "trusted.pem")]).says(COMPLETE, 1);
        start(
            &cluster,
            &mock,
            "verify s3://b",
            &[("SSL_CERT_FILE", "trusted.pem")],
        )
        .ends(0, "");
        unknown.ends(3, "set AWS_CA_BUNDLE");
    }
    Ok(())
}

#[test]
fn a_trusted_file_excuses_no_wrong_certificate() -> Outcome {
    let cluster = start_nodes(1);
    let status = |mock: &Mock, file| start(&cluster, mock, "status s3://b", &[("AWS_CA_BUNDLE", file)]);
    let (mut expired, mut only_common_name) = (authority("127.0.0.1"), authority("127.0.0.1"));
    expired.not_after = date_time_ymd(2001, 1, 1);
    only_common_name.is_ca = IsCa::NoCa;
    for (own, issuer, text) in [
        (expired, None, "Expired"),
        (authority("other"), None, "a host that the certificate names"),
        (
            only_common_name,
            Some(authority("private")),
            "a host that the certificate names",
        ),
    ] {
        status(&with_tls(&cluster, &own, issuer)?, "trusted.pem").ends(3, text);
    }
    let mock = with_tls(&cluster, &authority("127.0.0.1"), None)?;
    with_tls(&cluster, &authority("127.0.0.1"), None)?;
    let (of_other_key, missing) = (status(&mock, "trusted.pem"), status(&mock, "missing.pem"));
    of_other_key.ends(3, "set AWS_CA_BUNDLE");
    missing.ends(3, "missing.pem of AWS_CA_BUNDLE is not used");
    Ok(())
}

#[test]
fn only_a_server_that_needs_checksums_gets_them() -> Outcome {
    let cluster = start_nodes(1);
    for is_needed in [true, false] {
        let mock = Mock::start(None)?;
        mock.state().needs_checksum = Some(is_needed);
        start(&cluster, &mock, RUN, &[]).says(COMPLETE, 1);
        start(&cluster, &mock, "verify s3://b", &[]).ends(0, "");
    }
    Ok(())
}

#[test]
fn a_conflict_at_the_start_is_not_final() -> Outcome {
    let (cluster, mock) = (start_nodes(1), Mock::start(None)?);
    mock.state().conflicts = usize::MAX;
    start(&cluster, &mock, RUN, &[]).ends(3, "conflict");
    mock.state().conflicts = 1;
    start(&cluster, &mock, RUN, &[]).says(COMPLETE, 1);
    Ok(())
}

#[test]
fn old_files_are_deleted_up_to_a_locked_backup_also_without_bulk_deletes() -> Outcome {
    let cluster = start_nodes(1);
    let often = format!("{RUN} --full-every 1ms");
    for bulk_refusal in [None, Some(405), Some(404)] {
        let mock = Mock::start(None)?;
        start(&cluster, &mock, &often, &[]).says(COMPLETE, 3);
        let locked = mock.names("full/").split_off(1);
        mock.state().locked = locked.iter().cloned().collect();
        mock.state().bulk_refusal = bulk_refusal;
        let archiver = start(&cluster, &mock, &format!("{often} --keep 1ms"), &[]);
        archiver.says("the file is locked", 1);
        assert_eq!(mock.names("full/")[0], locked[0]);
        assert_eq!(mock.names("changes/")[0], locked[0].replace("full", "changes"));
        mock.state().locked.clear();
        eventually("the unlocked backup is deleted", || {
            !mock.names("full/").contains(&locked[0])
        });
        drop(archiver);
        start(&cluster, &mock, "verify s3://b", &[]).ends(0, "");
    }
    Ok(())
}

#[test]
fn an_emptied_bucket_is_filled_again() -> Outcome {
    let (cluster, mock) = (start_nodes(1), Mock::start(None)?);
    let archiver = start(&cluster, &mock, RUN, &[]);
    archiver.says(COMPLETE, 1);
    mock.state().files.clear();
    archiver.says(COMPLETE, 2);
    archiver.says("nothing can be restored until a new full backup", 1);
    archiver.says(&format!("the archive is s3://b at {}", mock.endpoint), 1);
    eventually("archive.json exists", || mock.names("archive.json").len() == 1);
    start(&cluster, &mock, "verify s3://b", &[]).ends(0, "");
    Ok(())
}

#[test]
fn listings_need_no_order() -> Outcome {
    let (cluster, mock) = (start_nodes(1), Mock::start(None)?);
    mock.state().lists_backwards = true;
    let archiver = start(
        &cluster,
        &mock,
        &format!("{RUN} --full-every 1ms --keep 1ms"),
        &[],
    );
    archiver.says("files that no kept time needs", 2);
    assert!(!archiver.log().contains("has lost"), "{}", archiver.log());
    drop(archiver);
    start(&cluster, &mock, "verify s3://b", &[]).ends(0, "");
    Ok(())
}

#[test]
fn unreadable_old_files_block_neither_the_archiver_nor_newer_points() -> Outcome {
    let (cluster, mock) = (start_nodes(1), Mock::start(None)?);
    let often = format!("{RUN} --full-every 1ms");
    start(&cluster, &mock, &often, &[]).says(COMPLETE, 3);
    let oldest = mock.names("full/").remove(0);
    let cold = [oldest.replace("full", "changes"), oldest.clone()];
    mock.state().unreadable = cold.map(|name| (name, 403)).into();
    ok(cluster.kvctl().run(&["set", "new", "1"]));
    let archiver = start(&cluster, &mock, &often, &[]);
    archiver.says(&format!("{oldest} is unusable: the storage refuses"), 1);
    archiver.says("the full backup of revision 2 is complete", 1);
    drop(archiver);
    start(&cluster, &mock, "status s3://b", &[]).ends(0, "warning: the storage refuses");
    start(&cluster, &mock, "verify s3://b", &[]).ends(4, "damaged files");
    for status in [403, 500] {
        mock.state().unreadable.insert(oldest.clone(), status);
        start(&cluster, &mock, "extract s3://b state", &[]).ends(0, "extracted 1 key ");
    }
    mock.state().unreadable = mock.names("full/").into_iter().map(|name| (name, 403)).collect();
    start(&cluster, &mock, "extract s3://b state", &[]).ends(4, "cold storage");
    Ok(())
}
