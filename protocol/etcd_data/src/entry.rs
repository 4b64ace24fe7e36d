//! The request in an entry of etcd's log.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use raftkv_etcd::messages::{
    AuthNameRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, CompactionRequest, DeleteRangeRequest, Lease,
    LeaseGrantRequest, PutRequest, TxnRequest,
};
use raftkv_protocol::{AdminCommand, AuthImport, LeaseId, Password, PasswordHash, Secret};

use crate::Alarm;
use crate::log::{Entry, MemberChange};
use crate::schema::{RoleRow, first_key, milliseconds};

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogEntry {
    /// Its index.
    pub index: u64,
    /// The user that has sent it, whose rights etcd checks when it applies the entry.
    pub user: String,
    /// The auth revision at which that user was identified.
    pub auth_revision: u64,
    /// The request.
    pub operation: Operation,
}

/// The request in a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// A put.
    Put(PutRequest),
    /// A delete.
    Delete(DeleteRangeRequest),
    /// A transaction.
    Txn(TxnRequest),
    /// A compaction.
    Compact(CompactionRequest),
    /// The creation of a lease, with its id.
    GrantLease(LeaseGrantRequest),
    /// The revocation or expiry of a lease.
    RevokeLease(Lease),
    /// The addition of the member with this id.
    AddMember(u64),
    /// Authentication is enabled or disabled.
    SwitchAuth {
        /// The state afterwards.
        is_enabled: bool,
    },
    /// A request that this crate does not know.
    Other,
    /// Another change of members than an addition.
    ChangeMembers,
    /// A change of users or roles.
    ChangeUsers {
        /// The change.
        command: AdminCommand,
        /// The password of `command`, if the entry lacks its hash, as those of etcd 3.4 do.
        plain_password: Option<Secret>,
    },
    /// An alarm is raised or ended.
    SwitchAlarm {
        /// The alarm.
        alarm: Alarm,
        /// The state afterwards.
        is_raised: bool,
    },
    /// The remaining times of leases in milliseconds. 0 stands for the full time to live.
    Checkpoint(Vec<(LeaseId, u64)>),
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Sender {
    #[prost(string, tag = 2)]
    user: String,
    #[prost(uint64, tag = 3)]
    auth_revision: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct AlarmChange {
    /// 1 raises the alarm, and 2 ends it.
    #[prost(int32, tag = 1)]
    action: i32,
    #[prost(uint64, tag = 2)]
    member: u64,
    #[prost(int32, tag = 3)]
    kind: i32,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Checkpoints {
    #[prost(message, repeated, tag = 1)]
    leases: Vec<Checkpoint>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Checkpoint {
    #[prost(int64, tag = 1)]
    id: i64,
    #[prost(int64, tag = 2)]
    seconds: i64,
}

/// `None`: the entry changes nothing that raftkv keeps.
pub(crate) fn decode_entry(entry: &Entry) -> Result<Option<LogEntry>, prost::DecodeError> {
    let (mut sender, mut operation) = (Sender::default(), None);
    let mut rest = entry.data.clone();
    if entry.kind != 0 {
        operation = Some(match MemberChange::decode(std::mem::take(&mut rest)) {
            Ok(MemberChange { kind: 0, member, .. }) if entry.kind == 1 => Operation::AddMember(member),
            _ => Operation::ChangeMembers,
        });
    }
    // The fields of etcd's `InternalRaftRequest`.
    while !rest.is_empty() {
        let (tag, wire_type) = decode_key(&mut rest)?;
        let field = rest.clone();
        skip_field(wire_type, tag, &mut rest, DecodeContext::default())?;
        operation = Some(match tag {
            // The API v2, by which members also publish their names.
            2 => return Ok(None),
            4 => Operation::Put(Message::decode_length_delimited(field)?),
            5 => Operation::Delete(Message::decode_length_delimited(field)?),
            6 => Operation::Txn(Message::decode_length_delimited(field)?),
            7 => Operation::Compact(Message::decode_length_delimited(field)?),
            8 => Operation::GrantLease(Message::decode_length_delimited(field)?),
            9 => Operation::RevokeLease(Message::decode_length_delimited(field)?),
            10 => match AlarmChange::decode_length_delimited(field)? {
                // An alarm is read with the action 0.
                AlarmChange { action: 0, .. } => continue,
                AlarmChange { action, member, kind } => match Alarm::of(member, kind) {
                    Some(alarm) => Operation::SwitchAlarm {
                        alarm,
                        is_raised: action == 1,
                    },
                    None => continue,
                },
            },
            11 => {
                let leases = Checkpoints::decode_length_delimited(field)?.leases;
                let remaining =
                    |lease: Checkpoint| (LeaseId(lease.id.cast_unsigned()), milliseconds(lease.seconds));
                Operation::Checkpoint(leases.into_iter().map(remaining).collect())
            }
            100 => {
                sender = Sender::decode_length_delimited(field)?;
                continue;
            }
            1000 | 1011 => Operation::SwitchAuth {
                is_enabled: tag == 1000,
            },
            // An id, reads, logins, and versions and names of members.
            1 | 3 | 1012 | 1013 | 1102 | 1106 | 1107 | 1202 | 1300..=1302 | 9900 => continue,
            _ => change_of_users(tag, field)?.unwrap_or(Operation::Other),
        });
    }
    Ok(operation.map(|operation| LogEntry {
        index: entry.index,
        user: sender.user,
        auth_revision: sender.auth_revision,
        operation,
    }))
}

/// `None`: the field with this tag is no such change.
fn change_of_users(tag: u32, field: Bytes) -> Result<Option<Operation>, prost::DecodeError> {
    let name = |field| AuthNameRequest::decode_length_delimited(field).map(|request| request.name);
    let mut plain_password = None;
    let command = match tag {
        1100 => {
            let request = AuthUserAddRequest::decode_length_delimited(field)?;
            let password = match request.options {
                Some(options) if options.no_password => Password::Never,
                _ => hash_in(&request.hashed_password),
            };
            plain_password = (password == Password::Unset).then_some(request.password);
            let name = request.name;
            AdminCommand::AddUser { name, password }
        }
        1101 => AdminCommand::DeleteUser(name(field)?),
        1103 => {
            let request = AuthUserChangePasswordRequest::decode_length_delimited(field)?;
            let (name, password) = (request.name, hash_in(&request.hashed_password));
            plain_password =
                Some(request.password).filter(|plain| password == Password::Unset && !plain.is_empty());
            AdminCommand::SetPassword { name, password }
        }
        1104 => {
            let AuthUserGrantRoleRequest { user, role } = Message::decode_length_delimited(field)?;
            AdminCommand::GrantRole { user, role }
        }
        1105 => {
            let AuthUserRevokeRoleRequest { name: user, role } = Message::decode_length_delimited(field)?;
            AdminCommand::RevokeRole { user, role }
        }
        1200 => AdminCommand::AddRole(name(field)?),
        1201 => AdminCommand::DeleteRole(name(field)?),
        1203 => {
            // The request has the fields of a role with one permission.
            let mut role = RoleRow::decode_length_delimited(field)?.into_role();
            match (role.name, role.permissions.pop()) {
                (role, Some(permission)) => AdminCommand::GrantPermission { role, permission },
                // It grants nothing.
                (_, None) => AdminCommand::Import(AuthImport::default()),
            }
        }
        1204 => {
            let AuthRoleRevokePermissionRequest {
                role,
                key,
                range_end: end,
            } = Message::decode_length_delimited(field)?;
            let key = first_key(key, &end);
            AdminCommand::RevokePermission { role, key, end }
        }
        _ => return Ok(None),
    };
    let plain_password = plain_password.map(Secret);
    Ok(Some(Operation::ChangeUsers {
        command,
        plain_password,
    }))
}

/// Decodes a field `hashedPassword`.
fn hash_in(base64: &str) -> Password {
    let text = STANDARD
        .decode(base64)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let text = text.filter(|text| !text.is_empty());
    text.map_or(Password::Unset, |text| Password::Hash(PasswordHash(text)))
}
