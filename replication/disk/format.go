package disk

// meta.json has the version of the folder's layout. Every build refuses a version that it does not know.
const (
	// Releases up to 0.12.0 also wrote the two layouts under these numbers. This build only reads them, because 0.6.0
	// would accept them after a crash, and lose the unsynced entries.
	oldDirFormat     = 1
	oldJournalFormat = 2

	dirFormat     = 3
	journalFormat = 4 // the same, but the logs are only complete with the journal
)

func (m *Meta) hasJournal() bool { return m.Format == journalFormat || m.Format == oldJournalFormat }
