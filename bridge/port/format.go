package port

// A RecordFormat says how to read a topic whose records are not what apps should get, such as the
// change events of a table. Raft's logs and the nodes' files have the records of Kafka, and each
// node converts them before its indexes, mappings and cache see them. So a restart can change a
// format. Clients can publish to such a topic only if it has Encode.
type RecordFormat struct {
	Name string // differs for formats that convert differently; nodes save and compare it
	// KeyName is like Name for the keys alone. It is empty if the format of the values may change them.
	KeyName string
	// Revised reports whether Convert has had a record that release 01220a2f read in another way under
	// the same Name. Nodes then do not trust that release's indexes, or the lists that it gave to clients.
	// Nil: there are no such records. Any goroutine may call it.
	Revised func() bool
	// Revision returns the highest Revision that has changed a record which Convert has had. It may be nil.
	// Any goroutine may call it.
	Revision   func() Revision
	Key, Value Decoding
	HasWindow  bool // A window of Kafka Streams follows each key.
	// Convert returns a record as apps get it, with a nil Value if it is a deletion. It must get
	// each record only once. What it cannot read becomes Withheld, and err says why. find returns
	// the decoder of a schema of keys or values, or nil. Any goroutine may call it.
	//
	// topic is the id of the record's topic, or zero if that is unknown. A restarted node applies its Raft log again,
	// which may have records of a deleted topic of that name.
	Convert func(topic TopicID, r Record, find func(id SchemaID, key bool) ValueReader) (_ Record, err error)
	// Encode replaces the key and the value of a publish by what Convert would turn into them. Its errors are
	// *SchemaMismatchError. It is nil if nodes only read the format. Any goroutine may call it.
	Encode func(*PublishRequest) error
}

// Decoding says what a RecordFormat does with keys, or with values.
type Decoding uint8

const (
	Unchanged       Decoding = iota // it leaves them to the topic's other settings
	Decoded                         // it reads them without a registry
	DecodedBySchema                 // it reads them, and they may name a schema of the registry
)

// Withheld replaces a key or value that a RecordFormat cannot read, because it may have data of
// other rows. It names schema 0, which no registry has, so it is treated like any key or value whose
// schema is missing.
const Withheld = "\x00\x00\x00\x00\x00"

// A RowReader is a ValueReader that also knows the types of Kafka Connect and Debezium.
type RowReader interface {
	// AppendRow is AppendJSON for a value that a converter of Kafka Connect has written.
	AppendRow(dst, value []byte) ([]byte, error)
}

// A DecimalLength says whether a topic's producers write Avro's length before a decimal that is a whole schema.
// Confluent's serializers do not, and Apicurio's do. The bytes of 42 with the length are those of 554 without.
type DecimalLength string

// These are also the names in TIDEWIRE_KAFKA_FORMATS. The empty DecimalLength means that the topic's is unknown.
const (
	DecimalWithLength    DecimalLength = "with-length"
	DecimalWithoutLength DecimalLength = "without-length"
)

// A DecimalReader is a ValueReader whose schema may be only a decimal. It refuses a value that is valid in both
// encodings.
type DecimalReader interface {
	// ForLength returns a reader that takes ambiguous values to be of one encoding. It returns nil if no value of the
	// schema is ambiguous.
	ForLength(DecimalLength) ValueReader
	// WithoutLength returns the same decimal without its length, in a form that cannot be taken for one with a length.
	// It returns nil if the schema is not only a decimal, or if the value does not start with its length.
	WithoutLength(value []byte) []byte
}

// SplitSchema splits a key or value into the id of its schema and the rest. ok is false if it was
// not encoded with a schema.
func SplitSchema(value []byte) (id SchemaID, rest []byte, ok bool) {
	switch {
	case len(value) >= 5 && value[0] == 0:
		copy(id[12:], value[1:])
		return id, value[5:], true
	case len(value) >= 17 && value[0] == 1:
		return SchemaID(value[1:17]), value[17:], true
	}
	return id, nil, false
}

// NoRow is the key that a node gives to a converted record about a whole table, as after a TRUNCATE. It is as
// unreadable as Withheld, but no list lacks a row because of it.
const NoRow = Withheld + "table"
