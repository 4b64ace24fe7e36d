//! The documents of users, roles and tokens.

use raftkv_protocol::Limits;
use serde::ser::{Serialize, SerializeMap, Serializer};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::Schema;

use super::super::json::{Node, Parse, Read};
use super::super::number::Seconds;
use super::kinds::{answer, documents, json_name, request};
use super::{Kind, Nullable, Octets, Schemas};

documents! {
    request LogIn<'n> {
        user: &'n str = "The name of the user.",
        password: &'n str = "The password. A named token of the user counts as one, and is returned as it is.",
        ttl_seconds: Option<Seconds> = "Time after which the login ends unless it is renewed. Default and maximum: 300.",
    }
    request RenewLogin<'n> {
        renewal_token: &'n str = "The renewal token of the login, or of its last renewal.",
        ttl_seconds: Option<Seconds> = "Time after which the new tokens expire. Default and maximum: 300.",
    }
    answer LoginTokens<'a> {
        token: &'a str = "The token for the header field Authorization.",
        renewal_token: Nullable<String> = "A secret that is good only for a renewal, until the token expires. null for a named token.",
    }
    request ChangePassword<'n> {
        current_password: &'n str = "The present password of the client's user. A token does not count as one.",
        new_password: &'n str = "The new password, 1 to 72 bytes.",
    }
    request SetPassword<'n> {
        user: &'n str = "The name of the user.",
        password: Nullable<&'n str> = "The new password, 1 to 72 bytes. null removes the password.",
    }
    answer AuthChanged {
        auth_revision: u64 = "The revision of users, roles and tokens after the change.",
    }
    answer UserList<'a> {
        users: Vec<User<'a>> = "All users, ordered by name.",
    }
    answer User<'a> {
        name: &'a str = "The name of the user.",
        roles: &'a [String] = "The names of the user's roles.",
        has_password: bool = "Can the user log in by password?",
    }
    answer RoleList<'a> {
        roles: Vec<Role<'a>> = "All roles, ordered by name. The role root permits everything, also if it is not listed.",
    }
    answer Role<'a> {
        name: &'a str = "The name of the role.",
        permissions: Vec<Permission<'a>> = "Its permissions, ordered by their first key.",
    }
    /// The keys have the form in which `/v3/auth/role/revoke` expects them.
    answer Permission<'a> {
        read: bool = "Can the keys be read?",
        write: bool = "Can the keys be written and deleted?",
        key: Octets<'a> = "The first key.",
        range_end: Octets<'a> = "The key after the range, as in etcd. Empty: only the first key. One zero byte: no end.",
    }
    answer TokenList<'a> {
        tokens: Vec<Token<'a>> = "All named tokens, ordered by name.",
    }
    answer Token<'a> {
        name: &'a str = "The name of the token.",
        user: &'a str = "The user that it identifies.",
        created: Nullable<String> = "The time of its creation or import, in UTC; null after the year 9999.",
        expires: Nullable<String> = "Its expiry, in UTC; null if it has none.",
    }
    request IssueToken<'n> {
        user: &'n str = "The user that the token identifies.",
        name: Option<&'n str> = "The name by which it is listed and revoked. Default: the user and a random suffix.",
        ttl_seconds: Option<Seconds> = "Time after which it expires, rounded up to a second. Default: unlimited.",
    }
    answer IssuedToken<'a> {
        name: &'a str = "The name of the token.",
        user: &'a str = "The user that it identifies.",
        token: &'a str = "The secret. The cluster stores only its hash, so it cannot be read again.",
        expires: Nullable<String> = "Its expiry, in UTC; null if it has none.",
    }
}
