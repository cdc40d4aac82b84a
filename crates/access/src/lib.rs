//! Roles, passwords and permissions.
