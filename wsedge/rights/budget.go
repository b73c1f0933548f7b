package rights

import "github.com/tidewire/tidewire/internal/limiter"

// A Budget is a node-wide limit with a per-user quota. The zero value is ready to use.
//
// Deprecated: the server no longer uses it. It remains for programs that were written against earlier releases.
type Budget struct{ quota }

// quota is an unexported name, so that embedding it gives Budget its methods and no exported field.
type quota = limiter.Quota[User]
