// What console/state answers, as far as the page reads it. The types of the same names in
// resp/server/health and console.go explain the fields; TestTypesOfThePage compares them.

/**
 * @typedef {object} State
 * @property {Survey} survey
 * @property {Event[]} events
 * @property {Slow[]} [slow]
 * @property {string} user
 */

/**
 * @typedef {object} Survey
 * @property {0 | 1 | 2} verdict
 * @property {string} summary
 * @property {Finding[]} findings
 * @property {string} observer
 * @property {string} time
 * @property {Slots} slots
 * @property {Node[]} nodes
 * @property {Group[]} groups
 * @property {Group} metadata
 * @property {Migration[]} [migrations]
 * @property {Across} [across]
 */

/**
 * @typedef {object} Across
 * @property {number} batches
 * @property {number} aborts
 * @property {number} pending_slots
 */

/** @typedef {"note" | "warning" | "critical"} Level */

/**
 * @typedef {object} Finding
 * @property {string} code
 * @property {Level} level
 * @property {string} text
 * @property {string} [next]
 * @property {string} [command]
 * @property {string[]} [nodes]
 */

/**
 * @typedef {object} Slots
 * @property {number} served
 * @property {number} down
 * @property {number} unassigned
 */

/**
 * @typedef {object} Node
 * @property {string} id
 * @property {string} addr
 * @property {string} [hostname]
 * @property {string} machine
 * @property {string} [zone]
 * @property {string} [group]
 * @property {string} role
 * @property {boolean} up
 * @property {boolean} [leaving]
 * @property {Report} [report]
 */

/**
 * @typedef {object} Report
 * @property {string} version
 * @property {string} [console]
 * @property {string} time
 * @property {number} uptime_seconds
 * @property {string} [not_ready]
 * @property {Usage} usage
 * @property {Disk} disk
 * @property {Limit} [memory_limit]
 */

/**
 * @typedef {object} Usage
 * @property {number} keys
 * @property {number} memory_bytes
 * @property {number} max_memory_bytes
 * @property {number} clients
 * @property {number} commands
 * @property {number} command_micros
 * @property {number} errors
 * @property {number} commits
 * @property {number} commit_micros
 */

/**
 * @typedef {object} Disk
 * @property {number} free_bytes
 */

/**
 * @typedef {object} Limit
 * @property {number} [key_bytes]
 */

/**
 * @typedef {object} Group
 * @property {string} [id]
 * @property {Range[]} [slots]
 * @property {number} slot_count
 * @property {number} keys
 * @property {string} [leader]
 * @property {number} term
 * @property {Member[]} members
 * @property {number} voters
 * @property {number} voters_up
 * @property {0 | 1 | 2} verdict
 */

/**
 * @typedef {object} Member
 * @property {string} node
 * @property {string} [addr]
 * @property {boolean} voter
 * @property {boolean} [witness]
 * @property {boolean} up
 * @property {boolean} caught_up
 * @property {number} lag
 */

/**
 * @typedef {object} Range
 * @property {number} start
 * @property {number} end
 */

/**
 * @typedef {object} Migration
 * @property {string} id
 * @property {Range[]} slots
 * @property {string} from
 * @property {string} to
 * @property {string} phase
 * @property {boolean} [paused]
 * @property {number} keys
 * @property {number} total_keys
 * @property {number} bytes_per_second
 * @property {string} [problem]
 */

/**
 * @typedef {object} Event
 * @property {string} time
 * @property {Level} level
 * @property {string} text
 * @property {string} [replaced]
 */

/**
 * @typedef {object} Slow
 * @property {number} id
 * @property {string} time
 * @property {number} micros
 * @property {string} command
 * @property {string} client
 * @property {string} name
 */

export {};
