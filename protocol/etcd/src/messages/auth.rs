//! Messages of the service `Auth`.

use super::ResponseHeader;

enums! {
    /// Kind of access to keys.
    PermissionType { Read "READ", Write "WRITE", ReadWrite "READWRITE" }
}

messages! {
    /// Exchanges a password for a token.
    AuthenticateRequest {
        string name = 1;
        string password = 2;
    }
    /// The token for later calls.
    AuthenticateResponse {
        ResponseHeader header = 1;
        string token = 2;
    }
    /// Reports whether clients can authenticate.
    AuthStatusResponse {
        ResponseHeader header = 1;
        bool enabled = 2;
        uint64 auth_revision = 3 as "authRevision";
    }
    /// Names the user to read or delete, or the role to add.
    AuthNameRequest {
        string name = 1;
    }
    /// Names the role to read or delete.
    AuthRoleRequest {
        string role = 1;
    }
    /// Creates a user.
    AuthUserAddRequest {
        string name = 1;
        string password = 2;
        UserAddOptions options = 3;
        string hashed_password = 4 as "hashedPassword";
    }
    /// Properties of a new user.
    UserAddOptions {
        bool no_password = 1;
    }
    /// Replaces the password of a user.
    AuthUserChangePasswordRequest {
        string name = 1;
        string password = 2;
        string hashed_password = 3 as "hashedPassword";
    }
    /// Gives a role to a user.
    AuthUserGrantRoleRequest {
        string user = 1;
        string role = 2;
    }
    /// Takes a role from a user.
    AuthUserRevokeRoleRequest {
        string name = 1;
        string role = 2;
    }
    /// The roles of a user, or all roles.
    AuthRolesResponse {
        ResponseHeader header = 1;
        repeated string roles = 2;
    }
    /// All users.
    AuthUserListResponse {
        ResponseHeader header = 1;
        repeated string users = 2;
    }
    /// The permissions of a role.
    AuthRoleGetResponse {
        ResponseHeader header = 1;
        repeated Permission perm = 2;
    }
    /// Adds a permission to a role.
    AuthRoleGrantPermissionRequest {
        string name = 1;
        Permission perm = 2;
    }
    /// Removes a permission from a role.
    AuthRoleRevokePermissionRequest {
        string role = 1;
        bytes key = 2;
        bytes range_end = 3;
    }
    /// Access to a key or a range of keys.
    Permission {
        enum PermissionType perm_type = 1 as "permType";
        bytes key = 2;
        bytes range_end = 3;
    }
}
