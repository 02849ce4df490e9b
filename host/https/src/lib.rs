//! Automatic HTTPS.
