package testenv

// LastRelease is the newest released commit. The tests of upgrades build it from the history.
const LastRelease = "f1698c79"
