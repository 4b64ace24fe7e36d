//! `kvctl auth import`

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use raftkv_client::{
    Auth, AuthImport, ImportedUser, KeySpan, Password, Permission, PermissionKind, Role, StoredToken,
};
use raftkv_protocol::ROOT;
use raftkv_tls::access_file::{AccessList, Rights, doubtful_lines};
use serde_json::{Value, json};

use super::{format, mistyped, role};
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::table::columns;
use crate::output::{self, Format};

/// Beginning of the names of imported roles. It keeps them apart from other roles, which an import would replace.
const ROLE_PREFIX: &str = "access-";

/// Maximum size of the file. The cluster stores far less, so a larger file is a mistake.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Copy the names, permissions and tokens of an access file into the cluster
///
/// Each name becomes a user without a password. It gets the role access-NAME with its permissions, or the role root
/// if it is an admin. Tokens and certificates stay valid. The import is atomic and can be repeated. It deletes no
/// user, role or token, and does not enable authentication.
///
/// Example: kvctl auth import /etc/raftkv/access
#[derive(Args, Debug)]
pub(super) struct ImportAccess {
    /// The file of --access
    file: PathBuf,
    /// Only print what would be imported
    #[arg(long)]
    dry_run: bool,
    /// Confirm lines that are probably mistakes, and prefixes that end in a letter or digit
    #[arg(long)]
    force: bool,
}

impl ImportAccess {
    pub(super) async fn run(&self, auth: &Auth, format: Format) -> Result<Outcome, CommandError> {
        let unusable = |source| CommandError::ReadLines {
            path: self.file.clone(),
            source,
        };
        let bytes = self.read().map_err(unusable)?;
        let (import, mut warnings) =
            translate(&bytes, SystemTime::now()).map_err(|reason| unusable(io::Error::other(reason)))?;
        let doubts = doubts(&bytes, &import);
        if self.dry_run {
            output::write(&report(format, &import, None))?;
            warnings.extend(doubts);
        } else {
            if !self.force && !doubts.is_empty() {
                confirm::doubtful_change(&doubts.join("; "))?;
            }
            let revision = auth.import(import.clone()).await?;
            output::write_change(&report(format, &import, Some(revision)))?;
        }
        for warning in warnings {
            eprintln!("kvctl: warning: {warning}");
        }
        Ok(Outcome::Done)
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(&self.file)?
            .take(MAX_FILE_BYTES + 1)
            .read_to_end(&mut bytes)?;
        match bytes.len() as u64 > MAX_FILE_BYTES {
            true => Err(io::Error::other(
                "it has more than 16 MiB: name the file of --access",
            )),
            false => Ok(bytes),
        }
    }
}

/// Describes the probable mistakes in a file, whose content is `import`.
fn doubts(bytes: &[u8], import: &AuthImport) -> Vec<String> {
    let lines = doubtful_lines(&raftkv_tls::text::decode(bytes).unwrap_or_default()).into_iter();
    let lines = lines.map(|(line, doubt)| format!("line {line} {doubt}"));
    let granted = import.roles.iter().flat_map(|role| &role.permissions);
    let permissions = granted.chain(import.public.iter().flatten());
    let open: BTreeSet<_> = permissions
        .filter_map(|permission| mistyped::open_end(&permission.span().from))
        .collect();
    lines
        .chain(open.iter().map(|doubt| format!("the file permits {doubt}")))
        .collect()
}

/// Returns the users for the content of a file, and descriptions of what they cannot express.
fn translate(bytes: &[u8], now: SystemTime) -> Result<(AuthImport, Vec<String>), String> {
    let list = AccessList::parse(bytes).map_err(|(line, reason)| format!("line {line}: {reason}"))?;
    let mut warnings = Vec::new();
    let (mut import, mut clients) = (AuthImport::default(), list.clients);
    let seconds = |time: SystemTime| {
        time.duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs()
    };
    for (hash, holder) in list.tokens {
        if let Some(expiry) = holder.expires.filter(|expiry| expiry.time() <= now) {
            let user = format::name(&holder.name);
            warnings.push(format!(
                "a token of {user} is left out, because it expired at {expiry}"
            ));
            continue;
        }
        clients.entry(holder.name.clone()).or_default();
        let hash = hash.to_bytes();
        import.tokens.push(StoredToken {
            name: crate::commands::access::token::default_name(
                &holder.name,
                [hash[0], hash[1], hash[2], hash[3]],
            ),
            user: holder.name,
            hash,
            created: seconds(now),
            expires: holder.expires.map(|expiry| seconds(expiry.time())),
        });
    }
    for (name, rights) in clients {
        if name == ROOT && !rights.is_administrator {
            return Err(
                "the name root is no admin in it, but the user root may do everything: rename that client"
                    .to_owned(),
            );
        }
        let mut roles = Vec::new();
        let permissions = permissions(&rights);
        if rights.is_administrator {
            roles.push(ROOT.to_owned());
        } else if !permissions.is_empty() {
            if !rights.writes.iter().all(|written| {
                rights
                    .reads
                    .iter()
                    .chain(&list.everybody)
                    .any(|read| written.starts_with(read))
            }) {
                warnings.push(format!(
                    "{} can write keys without reading them; as a user it needs read to compare them in the etcd API",
                    format::name(&name)
                ));
            }
            roles.push(format!("{ROLE_PREFIX}{name}"));
            import
                .roles
                .push(Role::new(format!("{ROLE_PREFIX}{name}"), permissions));
        }
        let password = Password::Unset;
        import.users.push(ImportedUser {
            name,
            password,
            roles,
        });
    }
    if !list.everybody.is_empty() {
        let mut everybody = Rights::default();
        everybody.reads = list.everybody;
        import.public = Some(permissions(&everybody));
    }
    if !import.roles.is_empty() {
        warnings.push("leases have no owners among users: whoever may write all keys of a lease can renew and revoke it".to_owned());
    }
    Ok((import, warnings))
}

/// Returns one permission for each prefix, ascending.
fn permissions(rights: &Rights) -> Vec<Permission> {
    let mut kinds: BTreeMap<_, _> = rights
        .reads
        .iter()
        .map(|prefix| (prefix, PermissionKind::Read))
        .collect();
    for prefix in &rights.writes {
        let kind = kinds.entry(prefix).or_insert(PermissionKind::Write);
        if *kind == PermissionKind::Read {
            *kind = PermissionKind::ReadWrite;
        }
    }
    let permission = |(prefix, kind): (&Vec<u8>, _)| Permission::new(kind, &KeySpan::prefix(prefix));
    kinds.into_iter().map(permission).collect()
}

/// Describes an import; `revision` is `None` for a dry run.
fn report(format: Format, import: &AuthImport, revision: Option<u64>) -> Vec<u8> {
    let public = import.public.iter().flatten().map(Permission::span);
    if format == Format::Json {
        return output::document(&json!({
            "users": import.users.iter().map(|user| json!({"name": user.name, "roles": user.roles})).collect::<Value>(),
            "roles": import.roles.iter().map(role::role_json).collect::<Value>(),
            "tokens": import.tokens.iter().map(|token| json!({"name": token.name, "user": token.user})).collect::<Value>(),
            "public": public.map(|span| format::keys_json(&span)).collect::<Value>(),
            "auth_revision": revision,
        }));
    }
    let row = |kind: &str, name: &str, rest| vec![kind.to_owned(), format::name(name), rest];
    let users = import
        .users
        .iter()
        .map(|user| row("user", &user.name, format::names(&user.roles)));
    let roles = import.roles.iter().flat_map(role::rows);
    let roles = roles.map(|cells| vec!["role".to_owned(), cells[0].clone(), cells[1..].join(" ")]);
    let tokens = import
        .tokens
        .iter()
        .map(|token| row("token", &token.name, format::name(&token.user)));
    let public = public.map(|span| row("public", "*", format!("read {}", format::keys(&span))));
    let rows: Vec<_> = users.chain(roles).chain(tokens).chain(public).collect();
    let end = revision.map_or("nothing was changed".to_owned(), |revision| {
        format!("auth revision {revision}")
    });
    format!("{}{end}\n", columns(&rows)).into_bytes()
}

#[cfg(test)]
mod tests {
    use raftkv_tls::token::TokenHash;

    use super::*;

    #[test]
    fn names_become_users_with_the_same_rights() {
        let [valid, expired] = [b"a", b"b"].map(|token| TokenHash::of(token));
        let file = format!(
            "ops admin\nalice read,write app/\nalice read *\nlog write log/\n* read public/\n\
             guest token {valid}\nalice token {expired} expires=2001-01-31T12:00:00Z\n"
        );
        let (import, warnings) = translate(file.as_bytes(), SystemTime::now()).unwrap();
        let expected = "\
user    alice           access-alice
user    guest           -
user    log             access-log
user    ops             root
role    access-alice    read all keys
role    access-alice    read,write prefix app/
role    access-log      write prefix log/
token   guest-ca978112  guest
public  *               read prefix public/
nothing was changed
";
        assert_eq!(
            String::from_utf8_lossy(&report(Format::Text, &import, None)),
            expected
        );
        assert_eq!(import.tokens[0].hash, valid.to_bytes());
        let beginnings = [
            "a token of alice is left out",
            "log can write keys",
            "leases have no owners",
        ];
        assert_eq!(warnings.len(), beginnings.len());
        for (warning, beginning) in warnings.iter().zip(beginnings) {
            assert!(warning.starts_with(beginning), "{warning}");
        }
    }

    #[test]
    fn a_client_named_root_does_not_become_an_administrator() {
        let translated = |file: &str| translate(file.as_bytes(), SystemTime::now());
        assert!(translated("root admin\n").is_ok());
        for file in [
            "root read a\n".to_owned(),
            format!("a admin\nroot token {}\n", TokenHash::of(b"a")),
        ] {
            assert!(translated(&file).unwrap_err().contains("rename"), "{file}");
        }
    }
}
