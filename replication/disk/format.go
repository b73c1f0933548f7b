package disk

// meta.json has the version of the folder's layout. Every build refuses a version that it does not know.
const (
	dirFormat     = 1
	journalFormat = 2 // the same, but the logs are only complete with the journal
	// These are the same two layouts, under numbers that 0.6.0 refuses (see Fence).
	fencedFormat        = 3
	fencedJournalFormat = 4
)

func formatOf(hasJournal, isFenced bool) int {
	switch {
	case hasJournal && isFenced:
		return fencedJournalFormat
	case isFenced:
		return fencedFormat
	case hasJournal:
		return journalFormat
	}
	return dirFormat
}

func (m *Meta) hasJournal() bool { return m.Format == journalFormat || m.Format == fencedJournalFormat }

// needsFence also counts a folder that 0.6.0 has left with unsynced entries.
func (m *Meta) needsFence() bool { return m.Format >= fencedFormat || m.Boot != "" }

// Fence makes 0.6.0 refuse the folder while its Logs are open, and after a crash. It must be called before Logs.
// Logs.Close calls mayLift with whether the folder was fenced before, and lifts the fence if that returns true.
func (d *Dir) Fence(mayLift func(wasFenced bool) bool) {
	wasFenced := d.isFenced
	d.isFenced, d.mayLiftFence = true, func() bool { return mayLift(wasFenced) }
}
