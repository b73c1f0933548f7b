package rights

import "context"

type userKey struct{}

// WithUser returns a context for work that counts for a user's shares.
func WithUser(ctx context.Context, who User) context.Context {
	return context.WithValue(ctx, userKey{}, who)
}

// UserIn returns the user of WithUser, or the zero value.
func UserIn(ctx context.Context) User {
	who, _ := ctx.Value(userKey{}).(User)
	return who
}
