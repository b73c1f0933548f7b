package health

// CompactionDeletes follows each piece of advice to compact a topic, because the deleted records cannot be restored.
const CompactionDeletes = "Compaction deletes all but the newest record of each key, so since, last and resumes lose the older ones"
