package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/kelseyhightower/envconfig"

	"github.com/tidewire/tidewire/internal/usertext"
)

// env declares the variables, one field for each, and has their values as they were given. parse
// converts them to a Config. The values stay text, because envconfig stops at the first one that it
// cannot parse, and prints it. The node must report every problem in a line of its own, and never
// print a secret.
//
// The tag is the whole declaration of a variable. `tidewire -h`, the tables of docs/configuration.md
// and the list in docker-compose.yml are made from it.
//
//	envconfig  the name
//	default    the value if the variable is empty
//	show       text for the table if the default is no fixed value
//	range      the lowest and the highest number, size or duration, as in 1s..24h
//	words      "true" if it takes one of a few words, in upper or lower case
//	secret     the value is masked everywhere, and may come from a file: see env_secrets.go
//	protects   "true" if it protects data, or the only value that does: see env_protecting.go
//	shared     how nodes compare it: see shared.go
//	desc       the meaning
//	group      the heading of this variable and the ones after it
type env struct {
	KafkaBrokers       setting `group:"Kafka and topics" envconfig:"TIDEWIRE_KAFKA_BROKERS" show:"required" desc:"some of the brokers: host:9092,host:9092"`
	KafkaTopics        setting `envconfig:"TIDEWIRE_KAFKA_TOPICS" show:"required" shared:"items" desc:"topics that clients may read: names and /regular expressions/, separated by commas. New topics that match are added"`
	KafkaPublishTopics setting `envconfig:"TIDEWIRE_KAFKA_PUBLISH_TOPICS" show:"none" shared:"items" desc:"topics that clients may publish to, in the same form"`
	KafkaStart         setting `envconfig:"TIDEWIRE_KAFKA_START" default:"latest" desc:"where to start in a partition that the cluster has never read: latest, earliest, or an age such as 10m" words:"true"`
	KafkaFormats       setting `envconfig:"TIDEWIRE_KAFKA_FORMATS" show:"by content" shared:"text" desc:"how clients get the values of a topic: prices=json,blobs=binary,notes=text. orders=schema makes JSON of Avro and Protobuf, orders/key=schema decodes its keys, and orders/decimal=with-length or without-length says how a schema that is only a decimal is encoded. orders/conditions=waive lets apps publish although nodes do not check the schema's conditions. Without a registry, orders=protobuf:shop.Order or avro:shop.Order selects a type of TIDEWIRE_SCHEMA_FILES, and avro-raw:shop.Order one whose records never have a header. debezium, mongodb, connect, int, long and double read the tables of Debezium, Kafka Connect and Kafka Streams. A /regular expression/ can select topics here too. An entry that can have no effect stops the start"`
	Subjects           setting `envconfig:"TIDEWIRE_SUBJECTS" show:"none" shared:"items" desc:"topics for clients whose keys are made from records: orders-by-customer=orders:${value.customerId}/${key}. With name+state=… clients also get the state of these keys, and learn when a record leaves one. With name+optional=… records that lack the fields cause no warning"`
	Fields             setting `envconfig:"TIDEWIRE_FIELDS" protects:"true" show:"all" shared:"items" desc:"the only fields and headers that clients see of a topic or mapping: my-orders=id|state|address.city|header.region. * is the whole value. Commas separate topics. A /regular expression/ can select topics in Kafka"`
	State              setting `envconfig:"TIDEWIRE_STATE" protects:"off" show:"compacted topics" shared:"items" desc:"more topics for which clients can get the newest record of each key, however old, in the form of TIDEWIRE_KAFKA_TOPICS; off: no topic has a state"`
	StateDiskBytes     setting `envconfig:"TIDEWIRE_STATE_DISK_BYTES" show:"half of the free disk" desc:"the most that a voter's copies of these records may take in TIDEWIRE_DATA_DIR, as 20GiB; they never take more than they leave free. Lists of a topic that does not fit are read from Kafka"`
	KeyIndexBytes      setting `envconfig:"TIDEWIRE_KEY_INDEX_BYTES" show:"8GiB, at most a quarter of the free disk" desc:"the most that a voter's index of keys may take in TIDEWIRE_DATA_DIR; it never takes more than it leaves free. With 0 there is none, and a client that catches up reads whole partitions"`
	Presence           setting `envconfig:"TIDEWIRE_PRESENCE" show:"none" shared:"text" desc:"a compacted topic for keys that exist while the connections that hold them do: who is online. Clients may read it, and cannot publish to it"`
	KafkaGroupID       setting `envconfig:"TIDEWIRE_KAFKA_GROUP_ID" default:"tidewire" shared:"text" desc:"Kafka consumer group of the cluster"`
	KafkaPartitioner   setting `envconfig:"TIDEWIRE_KAFKA_PARTITIONER" default:"murmur2" shared:"text" desc:"how producers choose partitions: murmur2 (as in Java; checked while reading), librdkafka (its default, CRC-32) or any. Publishes choose in the same way, with any by murmur2" words:"true"`

	NodeID  setting `group:"This node" envconfig:"TIDEWIRE_NODE_ID" show:"host name" desc:"this node's name, unique in the cluster. Without TIDEWIRE_CLUSTER_PEERS a node keeps the name that its data directory has"`
	Role    setting `envconfig:"TIDEWIRE_ROLE" default:"voter" desc:"voter: keeps the cluster's log on its disk. edge: only serves clients, and may come and go at any time" words:"true"`
	Listen  setting `envconfig:"TIDEWIRE_LISTEN" protects:"true" default:":8080" desc:"address for clients: WebSocket, SSE and HTTP"`
	DataDir setting `envconfig:"TIDEWIRE_DATA_DIR" default:"./data" desc:"directory for a voter's Raft logs, snapshots and copies of states, and for certificates from Let's Encrypt; must outlive the process"`

	ClusterPeers     setting `group:"Cluster" envconfig:"TIDEWIRE_CLUSTER_PEERS" show:"a cluster of one" desc:"all nodes of a new cluster, this one included: n1=host:7070,n2=host:7070,n3=host:7070. Later the node uses the list to find the others. On an edge: some voters"`
	ClusterSecret    setting `envconfig:"TIDEWIRE_CLUSTER_SECRET" protects:"true" show:"none" desc:"protects the cluster port: the same on all nodes, at least 32 characters: openssl rand -base64 32" secret:"exact"`
	ClusterListen    setting `envconfig:"TIDEWIRE_CLUSTER_LISTEN" protects:"true" show:":7070; 127.0.0.1:7070 without protection" desc:"address for the other nodes: Raft and forwarded publishes"`
	ClusterAdvertise setting `envconfig:"TIDEWIRE_CLUSTER_ADVERTISE" show:"the listen address" desc:"host:port at which the other nodes reach this one"`
	ClusterTLSCA     setting `envconfig:"TIDEWIRE_CLUSTER_TLS_CA" protects:"true" show:"none" desc:"PEM file of the CA that signs the nodes' certificates: protects the cluster port instead of a secret; reloaded when it changes"`
	ClusterTLSCert   setting `envconfig:"TIDEWIRE_CLUSTER_TLS_CERT" protects:"true" show:"none" desc:"PEM file, this node's certificate, valid for servers and clients, with the node's id or host as a name"`
	ClusterTLSKey    setting `envconfig:"TIDEWIRE_CLUSTER_TLS_KEY" protects:"true" show:"none" desc:"PEM file, its key"`
	ClusterTLSNames  setting `envconfig:"TIDEWIRE_CLUSTER_TLS_NAMES" protects:"true" show:"any that the CA signed" desc:"names in the certificates of nodes that may connect: n1,n2,*.tidewire.internal"`
	ClusterInsecure  setting `envconfig:"TIDEWIRE_CLUSTER_INSECURE" default:"false" desc:"true opens the cluster port without protection: everybody who reaches it can read and change everything"`
	EdgeSecret       setting `envconfig:"TIDEWIRE_EDGE_SECRET" show:"none" desc:"authenticates edges: the same on all voters and edges, and different from TIDEWIRE_CLUSTER_SECRET" secret:"exact"`
	Groups           setting `envconfig:"TIDEWIRE_GROUPS" default:"8" range:"1..256" desc:"number of Raft groups that share the partitions; fixed once the cluster has started"`
	WriteBehind      setting `envconfig:"TIDEWIRE_WRITE_BEHIND" default:"true" desc:"true delivers a record once a majority of the voters has it in the page cache; false waits until they have synced it to disk"`
	IsolationGrace   setting `envconfig:"TIDEWIRE_ISOLATION_GRACE" default:"10s" range:"0..24h" desc:"how long a node keeps its clients after it lost contact with the majority"`
	DrainDelay       setting `envconfig:"TIDEWIRE_DRAIN_DELAY" show:"5s on Kubernetes, elsewhere 0s" range:"0..10m" desc:"how long a stopping node still serves clients while /readyz fails, so that load balancers notice"`

	Auth               setting `group:"Tokens and permissions" envconfig:"TIDEWIRE_AUTH" protects:"true" show:"not set" shared:"text" desc:"jwt: each client may do what its JSON Web Token says. none: everybody may read and publish everything that is exposed. If it is not set, the node needs a webhook, client certificates, or TIDEWIRE_LISTEN on loopback" words:"true"`
	LocalContainer     setting `envconfig:"TIDEWIRE_LOCAL_CONTAINER" default:"false" desc:"true says that the node runs in a container whose client port is published on loopback only. Without a login it then starts as if it listened on loopback, and refuses forwarded requests and unknown host names"`
	AuthJWTSecret      setting `envconfig:"TIDEWIRE_AUTH_JWT_SECRET" protects:"true" show:"none" shared:"presence" desc:"key for tokens with HS256, HS384 or HS512, of at least 32, 48 or 64 bytes" secret:"exact"`
	AuthJWTSecret2     setting `envconfig:"TIDEWIRE_AUTH_JWT_SECRET_2" show:"none" shared:"presence" desc:"a second valid key, to replace the first without a gap" secret:"exact"`
	AuthJWTEncoding    setting `envconfig:"TIDEWIRE_AUTH_JWT_SECRET_ENCODING" default:"text" shared:"text" desc:"text: both secrets are the keys as they are written. base64: the keys are their decoded bytes" words:"true"`
	AuthJWTKeyFile     setting `envconfig:"TIDEWIRE_AUTH_JWT_KEY_FILE" protects:"true" show:"none" shared:"presence" desc:"PEM file of public keys or certificates for tokens with RS…, PS…, ES… or EdDSA; reloaded when it changes"`
	AuthJWKSURL        setting `envconfig:"TIDEWIRE_AUTH_JWKS_URL" protects:"true" show:"none" shared:"text" desc:"https address of a JSON Web Key Set for the same; fetched every 5 minutes, and when a token names an unknown key"`
	AuthJWTAlgorithms  setting `envconfig:"TIDEWIRE_AUTH_JWT_ALGORITHMS" protects:"true" show:"all that the keys are for" shared:"items" desc:"accepted signature algorithms, such as ES256,EdDSA"`
	AuthJWTIssuer      setting `envconfig:"TIDEWIRE_AUTH_JWT_ISSUER" protects:"true" show:"any; required with a key set" shared:"text" desc:"required value of the claim iss. * accepts the tokens of every issuer"`
	AuthJWTAudience    setting `envconfig:"TIDEWIRE_AUTH_JWT_AUDIENCE" protects:"true" show:"none; required with a key set" shared:"items" desc:"accepted values of the claim aud, or in tokens without it of client_id or azp. While it is empty, tokens with aud are refused. * accepts the tokens of every app"`
	AuthJWTLeeway      setting `envconfig:"TIDEWIRE_AUTH_JWT_LEEWAY" protects:"true" default:"5s" range:"0..10m" desc:"allowed difference between the issuer's clock and this node's"`
	AuthJWTClaim       setting `envconfig:"TIDEWIRE_AUTH_JWT_CLAIM" protects:"true" default:"tidewire" shared:"text" desc:"the claim that holds the permissions"`
	AuthJWTUserClaim   setting `envconfig:"TIDEWIRE_AUTH_JWT_USER_CLAIM" protects:"true" show:"sub, if the token has it" shared:"text" desc:"the claim that identifies the user, such as user_id. If it is set, tokens without that claim are refused"`
	AuthMaxLifetime    setting `envconfig:"TIDEWIRE_AUTH_MAX_LIFETIME" protects:"true" default:"720h" shared:"text" range:"0..87600h" desc:"longest lifetime of a token; also how long revocations are kept. 0 accepts any"`
	UserSub            setting `envconfig:"TIDEWIRE_USER_SUB" show:"none" shared:"items" desc:"with jwt: subjects and patterns that every valid token may subscribe to, such as /my-orders/${sub}/*"`
	UserPub            setting `envconfig:"TIDEWIRE_USER_PUB" show:"none" shared:"items" desc:"with jwt: subjects and patterns that every valid token may publish to"`
	MemberSub          setting `envconfig:"TIDEWIRE_MEMBER_SUB" show:"none" shared:"items" desc:"with jwt: rules that let a user subscribe while keys exist in tables, such as /queue/{team}/* if /members/${sub}/{team}"`
	MemberPub          setting `envconfig:"TIDEWIRE_MEMBER_PUB" show:"none" shared:"items" desc:"with jwt: rules that let a user publish while keys exist in tables"`
	AnonymousSub       setting `envconfig:"TIDEWIRE_ANONYMOUS_SUB" show:"none" shared:"items" desc:"with jwt: subjects and patterns that everybody may subscribe to, even without a token"`
	AnonymousPub       setting `envconfig:"TIDEWIRE_ANONYMOUS_PUB" show:"none" shared:"items" desc:"with jwt: subjects and patterns that everybody may publish to, even without a token"`
	AuthTLSCA          setting `envconfig:"TIDEWIRE_AUTH_TLS_CA" show:"the system's" desc:"PEM file of more CAs to trust for TIDEWIRE_AUTH_JWKS_URL, TIDEWIRE_AUTH_WEBHOOK, TIDEWIRE_KAFKA_OAUTH_TOKEN_URL and TIDEWIRE_SCHEMA_REGISTRY; reloaded when it changes"`
	AuthWebhook        setting `envconfig:"TIDEWIRE_AUTH_WEBHOOK" protects:"true" show:"none" shared:"presence" desc:"https address of your service that decides about each session and subject, in addition to the tokens' permissions"`
	AuthWebhookToken   setting `envconfig:"TIDEWIRE_AUTH_WEBHOOK_TOKEN" show:"none" desc:"bearer token that the node sends to it" secret:"true"`
	AuthWebhookTimeout setting `envconfig:"TIDEWIRE_AUTH_WEBHOOK_TIMEOUT" default:"2s" range:"10ms..10s" desc:"how long the webhook may take to answer, not counting the wait behind early questions; a question may wait as long for its turn; after either, the client gets an error and retries"`

	AllowedOrigins setting `group:"Client connections" envconfig:"TIDEWIRE_ALLOWED_ORIGINS" protects:"true" show:"same host" shared:"items" desc:"other origins whose pages may connect: https://app.example.com; * for all. While it is empty, pages on loopback may use any port"`
	Hosts          setting `envconfig:"TIDEWIRE_HOSTS" protects:"true" show:"this machine's; for clients any, with a login or TIDEWIRE_AUTH=none" desc:"your host names for the nodes, in addition to IP addresses and localhost: live.example.com,*.example.com. Other names are refused, which stops DNS rebinding"`
	Heartbeat      setting `envconfig:"TIDEWIRE_HEARTBEAT" default:"25s" range:"100ms..1h" desc:"a client gets a heartbeat after this much silence"`
	MaxFrameBytes  setting `envconfig:"TIDEWIRE_MAX_FRAME_BYTES" default:"1048576" range:"1KiB..64MiB" desc:"largest frame from a client, in bytes"`
	Compression    setting `envconfig:"TIDEWIRE_COMPRESSION" protects:"true" default:"auto" desc:"auto: WebSocket clients that ask for it get compressed records, except Apple's and Node.js. on: those too. off: nobody"`
	Uncompressed   setting `envconfig:"TIDEWIRE_UNCOMPRESSED_TOPICS" protects:"true" show:"none" shared:"items" desc:"topics whose records are never compressed, because the length of a message would reveal too much; in the form of TIDEWIRE_KAFKA_TOPICS"`
	FlowControl    setting `envconfig:"TIDEWIRE_FLOW_CONTROL" default:"on" desc:"off: no pings measure what a WebSocket has read, for a library that cannot take them. Lists on slow links then fall behind, and say so"`
	Centrifuge     setting `envconfig:"TIDEWIRE_CENTRIFUGE" default:"on" desc:"on serves Centrifugo's SDKs at /connection/websocket"`

	TLSCert       setting `group:"TLS for clients" envconfig:"TIDEWIRE_TLS_CERT" protects:"true" show:"none" desc:"PEM file, certificate with its chain: the client port then speaks only https and wss; reloaded when it changes"`
	TLSKey        setting `envconfig:"TIDEWIRE_TLS_KEY" protects:"true" show:"none" desc:"PEM file, its key"`
	TLSMinVersion setting `envconfig:"TIDEWIRE_TLS_MIN_VERSION" protects:"true" default:"1.2" desc:"oldest TLS version for clients: 1.2 or 1.3"`
	TLSClientCA   setting `envconfig:"TIDEWIRE_TLS_CLIENT_CA" protects:"true" show:"none" desc:"PEM file of CAs: clients then need a certificate from one of them, in addition to their token; reloaded when it changes"`
	ACMEDomains   setting `envconfig:"TIDEWIRE_ACME_DOMAINS" protects:"true" show:"none" desc:"domains to get certificates for from Let's Encrypt, instead of files. Port 443 of each must reach this node"`
	ACMEEmail     setting `envconfig:"TIDEWIRE_ACME_EMAIL" show:"none" desc:"contact address for Let's Encrypt"`
	ACMEDirectory setting `envconfig:"TIDEWIRE_ACME_DIRECTORY" show:"Let's Encrypt" desc:"another ACME CA's directory"`

	KafkaTLS             setting `group:"TLS and login for Kafka" envconfig:"TIDEWIRE_KAFKA_TLS" protects:"true" default:"off" desc:"on encrypts connections to Kafka"`
	KafkaTLSCA           setting `envconfig:"TIDEWIRE_KAFKA_TLS_CA" protects:"true" show:"the system's" desc:"CAs that sign the brokers' certificates: a PEM file, or a PKCS12 or JKS trust store; reloaded when it changes"`
	KafkaTLSCAPassword   setting `envconfig:"TIDEWIRE_KAFKA_TLS_CA_PASSWORD" show:"none" desc:"the trust store's password" secret:"true"`
	KafkaTLSNames        setting `envconfig:"TIDEWIRE_KAFKA_TLS_NAMES" show:"none" desc:"names that a broker's certificate may have in place of the broker's host; * accepts every certificate that those CAs have signed"`
	KafkaTLSCert         setting `envconfig:"TIDEWIRE_KAFKA_TLS_CERT" show:"none" desc:"client certificate for Kafka: a PEM file, or a PKCS12 or JKS key store; reloaded when it changes"`
	KafkaTLSCertPassword setting `envconfig:"TIDEWIRE_KAFKA_TLS_CERT_PASSWORD" show:"none" desc:"the key store's password" secret:"true"`
	KafkaTLSKey          setting `envconfig:"TIDEWIRE_KAFKA_TLS_KEY" show:"none" desc:"PEM file, the key of a certificate in PEM"`
	KafkaTLSKeyPassword  setting `envconfig:"TIDEWIRE_KAFKA_TLS_KEY_PASSWORD" show:"the key store's" desc:"the password of the keys in the key store" secret:"true"`
	KafkaSASLMechanism   setting `envconfig:"TIDEWIRE_KAFKA_SASL_MECHANISM" show:"none" desc:"PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM or GSSAPI (Kerberos)"`
	KafkaSASLUsername    setting `envconfig:"TIDEWIRE_KAFKA_SASL_USERNAME" show:"none" desc:"user name for PLAIN and SCRAM. GSSAPI: the principal, if the keytab has several"`
	KafkaSASLPassword    setting `envconfig:"TIDEWIRE_KAFKA_SASL_PASSWORD" show:"none" desc:"its password" secret:"true"`
	KafkaOAuthTokenURL   setting `envconfig:"TIDEWIRE_KAFKA_OAUTH_TOKEN_URL" show:"none" desc:"OAUTHBEARER: https address of the token endpoint (client credentials)"`
	KafkaOAuthClientID   setting `envconfig:"TIDEWIRE_KAFKA_OAUTH_CLIENT_ID" show:"none" desc:"OAUTHBEARER: client id"`
	KafkaOAuthSecret     setting `envconfig:"TIDEWIRE_KAFKA_OAUTH_CLIENT_SECRET" show:"none" desc:"OAUTHBEARER: client secret" secret:"true"`
	KafkaOAuthScope      setting `envconfig:"TIDEWIRE_KAFKA_OAUTH_SCOPE" show:"none" desc:"OAUTHBEARER: scopes, separated by spaces"`
	KafkaOAuthToken      setting `envconfig:"TIDEWIRE_KAFKA_OAUTH_TOKEN" show:"none" desc:"OAUTHBEARER: a token instead of an endpoint; use a file that another program renews" secret:"true"`
	KafkaOAuthExtra      setting `envconfig:"TIDEWIRE_KAFKA_OAUTH_EXTENSIONS" show:"none" desc:"OAUTHBEARER: extensions that some brokers need: logicalCluster=lkc-1,identityPoolId=pool-1"`
	KafkaAWSRegion       setting `envconfig:"TIDEWIRE_KAFKA_AWS_REGION" show:"AWS_REGION" desc:"AWS_MSK_IAM: the cluster's region. Credentials come from where AWS's own tools find them"`
	KafkaKeytab          setting `envconfig:"TIDEWIRE_KAFKA_KERBEROS_KEYTAB" show:"none" desc:"GSSAPI: the keytab file; reloaded when it changes"`
	KafkaKerberosConfig  setting `envconfig:"TIDEWIRE_KAFKA_KERBEROS_CONFIG" show:"none" desc:"GSSAPI: the krb5.conf file that names the KDCs; reloaded when it changes"`
	KafkaKerberosService setting `envconfig:"TIDEWIRE_KAFKA_KERBEROS_SERVICE" show:"kafka" desc:"GSSAPI: the first part of the brokers' principals"`
	KafkaClientID        setting `envconfig:"TIDEWIRE_KAFKA_CLIENT_ID" show:"tidewire- and the node's id" desc:"client.id of all requests, by which Kafka applies quotas"`

	SchemaRegistry         setting `group:"Schema registry" envconfig:"TIDEWIRE_SCHEMA_REGISTRY" show:"none" shared:"presence" desc:"address of the schema registry for topics with the form schema: https://registry.example.com"`
	SchemaRegistryUsername setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_USERNAME" show:"none" desc:"its user, or API key, or OAuth client id"`
	SchemaRegistryPassword setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_PASSWORD" show:"none" desc:"the password, or API secret, or client secret" secret:"true"`
	SchemaRegistryTokenURL setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_TOKEN_URL" show:"none" desc:"https address of a token endpoint: the node gets its token for the registry there (OAuth client credentials)"`
	SchemaRegistryScope    setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_SCOPE" show:"none" desc:"scopes of that token, separated by spaces"`
	SchemaRegistryToken    setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_TOKEN" show:"none" desc:"a bearer token instead of a user" secret:"true"`
	SchemaRegistryHeaders  setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_HEADERS" show:"none" secret:"true" desc:"headers that it needs: target-sr-cluster=lsrc-1,Confluent-Identity-Pool-Id=pool-1"`
	SchemaRegistryTLSCert  setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_TLS_CERT" show:"none" desc:"PEM file, client certificate for the registry; reloaded when it changes"`
	SchemaRegistryTLSKey   setting `envconfig:"TIDEWIRE_SCHEMA_REGISTRY_TLS_KEY" show:"none" desc:"PEM file, its key"`
	SchemaFiles            setting `envconfig:"TIDEWIRE_SCHEMA_FILES" show:"none" desc:"for topics without a registry: a folder of .proto and .avsc files, or a descriptor set from protoc or buf. It is read at the start, and all nodes need the same schemas"`
	SchemaUnions           setting `envconfig:"TIDEWIRE_SCHEMA_UNIONS" default:"plain" shared:"text" desc:"plain, or named: a record in an Avro union of several records has its name in the field @type" words:"true"`

	AdminListen      setting `group:"Admin port" envconfig:"TIDEWIRE_ADMIN_LISTEN" default:"127.0.0.1:8081" desc:"address for operators: health, metrics, status and the console"`
	AdminToken       setting `envconfig:"TIDEWIRE_ADMIN_TOKEN" protects:"true" show:"none" desc:"token for the admin port, at least 16 characters: openssl rand -hex 24. Required, or a client certificate, unless the port is on loopback" secret:"true"`
	AdminReadToken   setting `envconfig:"TIDEWIRE_ADMIN_READ_TOKEN" protects:"true" show:"none" desc:"token that may only read /metrics, /status and /members: for Prometheus and dashboards" secret:"true"`
	AdminTLSCert     setting `envconfig:"TIDEWIRE_ADMIN_TLS_CERT" protects:"true" show:"none" desc:"PEM file, certificate for the admin port; reloaded when it changes"`
	AdminTLSKey      setting `envconfig:"TIDEWIRE_ADMIN_TLS_KEY" protects:"true" show:"none" desc:"PEM file, its key"`
	AdminTLSClientCA setting `envconfig:"TIDEWIRE_ADMIN_TLS_CLIENT_CA" protects:"true" show:"none" desc:"PEM file of CAs whose client certificates may use the admin port; reloaded when it changes"`

	CacheTTL   setting `group:"Memory" envconfig:"TIDEWIRE_CACHE_TTL" default:"10m" range:"1s..168h" desc:"how long records stay in memory"`
	CacheBytes setting `envconfig:"TIDEWIRE_CACHE_BYTES" show:"40% of memory; records take at most 25% of memory" desc:"memory for records of all partitions and for indexes of keys together, in bytes or as 512MiB, 512m or 2GB (steps of 1024)"`

	MaxConnections       setting `group:"Limits" envconfig:"TIDEWIRE_MAX_CONNECTIONS" show:"80% of file descriptors" range:"1..10000000" desc:"client connections"`
	MaxConnectionsPerIP  setting `envconfig:"TIDEWIRE_MAX_CONNECTIONS_PER_IP" show:"a quarter of TIDEWIRE_MAX_CONNECTIONS" range:"0..100000000" desc:"client connections from one address (IPv6: one /64); 0: no limit"`
	MaxHandshakes        setting `envconfig:"TIDEWIRE_MAX_HANDSHAKES" default:"8192" range:"1..10000000" desc:"connections in the handshake at once; one more closes the oldest, if that is a second old"`
	HandshakeTimeout     setting `envconfig:"TIDEWIRE_HANDSHAKE_TIMEOUT" default:"10s" range:"100ms..10m" desc:"time from connecting to the complete request, TLS included"`
	IdleTimeout          setting `envconfig:"TIDEWIRE_IDLE_TIMEOUT" default:"70m" range:"1s..24h" desc:"how long an HTTP connection may be idle between requests; must be longer than a load balancer keeps it"`
	MaxHeaderBytes       setting `envconfig:"TIDEWIRE_MAX_HEADER_BYTES" default:"16384" range:"12KiB..1MiB" desc:"bytes of a request's line and headers"`
	TrustedProxies       setting `envconfig:"TIDEWIRE_TRUSTED_PROXIES" show:"none" desc:"addresses and networks of your proxies: the node takes clients' addresses from their X-Forwarded-For. A port without a login accepts a forwarded request only from them, and only for a client on loopback"`
	ProxyProtocol        setting `envconfig:"TIDEWIRE_PROXY_PROTOCOL" default:"false" desc:"true if the trusted proxies begin each connection with the PROXY protocol, version 1 or 2"`
	MaxFrames            setting `envconfig:"TIDEWIRE_MAX_FRAMES_PER_SECOND" default:"1000" range:"0..100000000" desc:"frames per second from a session, and HTTP requests per second from an address; 0: no limit"`
	MaxBytes             setting `envconfig:"TIDEWIRE_MAX_BYTES_PER_SECOND" default:"4194304" range:"0..1TiB" desc:"bytes per second from a session; 0: no limit"`
	FrameTimeout         setting `envconfig:"TIDEWIRE_FRAME_TIMEOUT" default:"1m" range:"1s..1h" desc:"time for a client to complete a message that it has begun"`
	MaxBadRequests       setting `envconfig:"TIDEWIRE_MAX_BAD_REQUESTS" default:"100" range:"1..1000000" desc:"bad and rate-limited requests of a session, of which one per second is forgiven; one more closes the session with 4009"`
	MaxSubscriptions     setting `envconfig:"TIDEWIRE_MAX_SUBSCRIPTIONS" default:"10000" range:"1..1000000" desc:"subscriptions of a session"`
	MaxPositions         setting `envconfig:"TIDEWIRE_MAX_RESUME_POSITIONS" default:"16384" range:"1..16384" desc:"positions in the vector that a subscription resumes from"`
	MaxRecordHeaders     setting `envconfig:"TIDEWIRE_MAX_RECORD_HEADERS" default:"256" range:"1..256" desc:"headers of a published record"`
	MaxRecordHeaderBytes setting `envconfig:"TIDEWIRE_MAX_RECORD_HEADER_BYTES" default:"65536" range:"1..64MiB" desc:"bytes of their names and values together"`
	MaxPublishes         setting `envconfig:"TIDEWIRE_MAX_PUBLISHES" default:"4096" range:"1..1000000" desc:"publishes of all clients on their way to Kafka at once"`
	MaxSessionPublishes  setting `envconfig:"TIDEWIRE_MAX_SESSION_PUBLISHES_PER_SECOND" default:"1000" range:"0..100000000" desc:"publishes per second from a session; 0: no limit"`
	MaxUserPublishes     setting `envconfig:"TIDEWIRE_MAX_USER_PUBLISHES_PER_SECOND" default:"5000" range:"0..100000000" desc:"publishes per second from a user to this node (without tokens: from an address); 0: no limit. A token can set its user's own value, here and in the next three"`
	MaxUserConnections   setting `envconfig:"TIDEWIRE_MAX_USER_CONNECTIONS" default:"0" range:"0..100000000" desc:"connections of a token's user to this node; 0: no limit"`
	MaxUserSubscriptions setting `envconfig:"TIDEWIRE_MAX_USER_SUBSCRIPTIONS" default:"0" range:"0..100000000" desc:"subscriptions of a user on this node, all connections together (without tokens: of an address); 0: no limit"`
	MaxUserBytes         setting `envconfig:"TIDEWIRE_MAX_USER_BYTES_PER_SECOND" default:"0" range:"0..1TiB" desc:"bytes per second from a user to this node (without tokens: from an address); 0: no limit"`
	MaxReplays           setting `envconfig:"TIDEWIRE_MAX_REPLAYS" default:"64" range:"1..10000" desc:"fetches from Kafka at once, for replays, lists and backfills; long replays get at most half"`
	MaxSessionReplays    setting `envconfig:"TIDEWIRE_MAX_SESSION_REPLAYS" default:"4" range:"1..10000" desc:"partitions or subjects that one session replays at once"`
	MaxReplayBytes       setting `envconfig:"TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND" show:"64 MiB a core" range:"0..1TiB" desc:"bytes per second read from Kafka for replays, lists and backfills, all together; 0: no limit"`
	MaxWaitingReplays    setting `envconfig:"TIDEWIRE_MAX_WAITING_REPLAYS" default:"65536" range:"1..10000000" desc:"partitions that are read from Kafka for clients or wait for that"`
	MaxSince             setting `envconfig:"TIDEWIRE_MAX_SINCE" default:"0" range:"0..87600h" desc:"how far back since may reach, such as 24h; since, last and before then also get records up to that age from before the cluster first read a topic; 0: as far as the cluster has read"`
	MaxPendingBytes      setting `envconfig:"TIDEWIRE_MAX_PENDING_BYTES" show:"10% of memory, at least 16 MiB and four of the largest frames" desc:"bytes that wait for slow clients, and of incomplete messages; the same again for publishes on their way to Kafka"`

	Audit     setting `group:"Log and traces" envconfig:"TIDEWIRE_AUDIT" protects:"true" show:"off" desc:"audit log of who subscribed, read, published or was refused: file:/var/log/tidewire/audit.jsonl or topic:audit"`
	LogLevel  setting `envconfig:"TIDEWIRE_LOG_LEVEL" default:"info" desc:"trace, debug, info, warn or error" words:"true"`
	LogFormat setting `envconfig:"TIDEWIRE_LOG_FORMAT" default:"json" desc:"json, or console for people" words:"true"`
	Traces    setting `envconfig:"OTEL_EXPORTER_OTLP_ENDPOINT" show:"none" desc:"address of an OpenTelemetry collector that gets traces of publishes and records: http://collector:4318"`

	secrets secrets // filled by parse
}

// prefix starts the names of all of Tidewire's variables.
const prefix = "TIDEWIRE_"

// FromEnv reads the configuration from the environment. The error joins one line for each problem.
func FromEnv() (Config, error) {
	e, err := readEnv()
	if err != nil {
		return Config{}, err
	}
	return e.parse()
}

// readEnv reads the variables. An empty one counts as not set, because compose files and charts set
// a variable to nothing if no value was given.
func readEnv() (env, error) {
	TidyEnv()
	var e env
	if err := envconfig.Process("", &e); err != nil {
		return env{}, err
	}
	e.complete()
	return e, nil
}

// complete copies the name and range of each tag into its field. It gives empty variables their default,
// and puts words into lower case.
func (e *env) complete() {
	for _, f := range variableFields() {
		if f.index < 0 {
			continue
		}
		s, tag := e.at(f), reflect.TypeFor[env]().Field(f.index).Tag
		s.name, s.limits = f.Name, tag.Get("range")
		s.value = cmp.Or(s.value, tag.Get("default"))
		if tag.Get("words") != "" {
			s.value = strings.ToLower(s.value)
		}
	}
}

// at returns the setting of a field, whose index must not be negative.
func (e *env) at(f field) *setting {
	return reflect.ValueOf(e).Elem().Field(f.index).Addr().Interface().(*setting)
}

// TidyEnv cleans the variables in the process's environment. A file of variables that was saved by
// an editor on Windows leaves line ends, quotes and a byte-order mark in them, the mark before the
// name of the first one. The variables of AWS and OpenTelemetry are included, because their
// libraries read them unchanged.
func TidyEnv() {
	all := variableFields()
	for _, kv := range os.Environ() {
		name, value, _ := strings.Cut(kv, "=")
		meant := usertext.Value(name)
		if !strings.HasPrefix(meant, prefix) && !strings.HasPrefix(meant, "AWS_") && !strings.HasPrefix(meant, "OTEL_") {
			continue
		}
		tidy := usertext.Value(value)
		if i := slices.IndexFunc(all, func(f field) bool { return f.Name == meant }); i >= 0 && all[i].secret {
			tidy = value // see readSecrets
		}
		if meant != name && os.Getenv(meant) != "" {
			continue
		}
		if meant != name || tidy != value {
			_ = os.Setenv(meant, tidy) // fails for names that the environment cannot have
		}
	}
}

// Usage prints the table of variables.
func Usage(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprintln(t, "VARIABLE\tDEFAULT\tMEANING")
	group := ""
	for _, f := range Variables() {
		if f.Group != group {
			group = f.Group
			fmt.Fprintf(t, "\t\t\n%s:\t\t\n", group)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", f.Name, f.Default, f.Meaning)
	}
	return t.Flush()
}

// A Variable is one row of the table of variables.
type Variable struct{ Group, Name, Default, Meaning string }

// Variables returns the table of variables that Usage prints.
func Variables() []Variable {
	var out []Variable
	for _, f := range variableFields() {
		out = append(out, f.Variable)
	}
	return out
}

type field struct {
	Variable
	secret bool
	exact  bool       // taken unchanged, because older nodes and the issuers of tokens do the same
	shared comparison // empty if nodes may differ in it
	// protects is the tag of that name. The file of a secret has that of the secret.
	protects string
	// index: the field's index in env; -1: no field, because the variable names the file of a
	// secret.
	index int
}

func variableFields() []field {
	t := reflect.TypeFor[env]()
	out := make([]field, 0, t.NumField())
	group := "" // a tag starts a new group
	for i := range t.NumField() {
		tag := t.Field(i).Tag
		name, secret := tag.Get("envconfig"), tag.Get("secret") != ""
		if name == "" {
			continue
		}
		if g := tag.Get("group"); g != "" {
			group = g
		}
		def := tag.Get("default")
		if show := tag.Get("show"); show != "" {
			def = show
		}
		out = append(out, field{
			Variable: Variable{group, name, def, tag.Get("desc")},
			secret:   secret, exact: tag.Get("secret") == "exact", shared: comparison(tag.Get("shared")), index: i,
			protects: tag.Get("protects"),
		})
		if secret {
			out = append(out, field{Variable: Variable{group, name + fileSuffix, "none", "file with the value of " + name + "; reloaded when it changes"}, index: -1, protects: tag.Get("protects")})
		}
	}
	return out
}

// Print writes the values in use, one NAME=value per line, with secrets masked.
func Print(w io.Writer) error {
	e, err := readEnv()
	if err != nil {
		return err
	}
	cfg, err := e.parse()
	if err != nil {
		return err
	}
	e.fillDefaults(cfg)
	for _, f := range variableFields() {
		s := os.Getenv(f.Name)
		if f.index >= 0 {
			s = e.at(f).value
		}
		if f.secret && s != "" {
			s = mask
		}
		if _, err := fmt.Fprintf(w, "%s=%s\n", f.Name, printable(s)); err != nil {
			return err
		}
	}
	return nil
}

// fillDefaults fills in the defaults that were computed.
func (e *env) fillDefaults(cfg Config) {
	e.NodeID.value = string(cfg.NodeID)
	e.ClusterListen.value, e.ClusterAdvertise.value = cfg.ClusterListen, cfg.ClusterAdvertise
	e.DrainDelay.value = cfg.DrainDelay.String()
	e.CacheBytes.value = fmt.Sprint(cfg.CacheBytes)
	e.MaxConnections.value, e.MaxConnectionsPerIP.value = fmt.Sprint(cfg.Limits.Connections), fmt.Sprint(max(0, cfg.Limits.ConnectionsPerAddress))
	e.MaxReplayBytes.value = fmt.Sprint(max(0, cfg.Limits.ReplayBytes))
	e.MaxPendingBytes.value = fmt.Sprint(cfg.Limits.PendingBytes)
}

// problems collects what is wrong, one line for each.
type problems []error

// add adds a problem. It masks the value of a secret variable, and secrets in addresses.
func (p *problems) add(name, value, right string, args ...any) {
	if value != "" && slices.ContainsFunc(variableFields(), func(f field) bool { return f.secret && f.Name == name }) {
		value = mask
	}
	shown, text := printable(value), fmt.Sprintf(right, args...)
	if shown != value {
		// A library's error may quote the value, for example if a file does not exist.
		text = strings.ReplaceAll(text, value, shown)
	}
	*p = append(*p, fmt.Errorf("%s=%q: %s", name, shown, text))
}

func (p problems) err() error { return errors.Join(p...) }
