package node

const longSecret = "planted-s3cret-planted-s3cret-planted-s3cret-planted-s3cret-0123"
