<?php
// A backend for batches that catches no exception. It sets no status and no Content-Type.

const PUSH_SECS = 3;

$dir = $_SERVER['DOCUMENT_ROOT'];
if (file_exists("$dir/broken")) {
    throw new RuntimeException('the database is down');
}

function record(string $step, array $item): void
{
    global $dir;
    file_put_contents("$dir/journal.log", json_encode([$step => $item]) . "\n", FILE_APPEND | LOCK_EX);
}

$done = [];
foreach (json_decode(file_get_contents('php://input'), true)['items'] as $item) {
    if ($item['type'] === 'offline') {
        record('began', $item);
        sleep(PUSH_SECS);
        record('ended', $item);
    } elseif ($item['payload'] === 'throw') {
        throw new RuntimeException('the text is unexpected');
    }
    record('handled', $item);
    $done[] = $item['id'];
}
echo json_encode(['done' => $done]);
