// The presence of this file allows functions without a body.
