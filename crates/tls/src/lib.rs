//! Certificates and TLS for all listeners and clients.
