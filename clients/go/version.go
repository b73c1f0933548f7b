package tidewire

// Version is the release of Tidewire that this client belongs to.
const Version = "0.6.0"
