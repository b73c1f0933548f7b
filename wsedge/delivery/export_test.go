package delivery

// ErrKeyless is an error that all sessions share.
var ErrKeyless = errKeyless
