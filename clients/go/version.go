package tidewire

// Release returns the release of Tidewire that this client belongs to, such as "1.2.3".
func Release() string { return "0.13.0" }

// Version is the release in which this constant was added.
//
// Deprecated: Call [Release]. An exported constant keeps its value in every later release, so this one
// does not tell which release the client belongs to.
const Version = "0.5.0"
