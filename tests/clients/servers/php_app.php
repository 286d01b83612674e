<?php
// A backend for batches that catches no exception. It sets no status and no Content-Type.

$dir = $_SERVER['DOCUMENT_ROOT'];
if (file_exists("$dir/broken")) {
    throw new RuntimeException('the database is down');
}

$done = [];
foreach (json_decode(file_get_contents('php://input'), true)['items'] as $item) {
    if ($item['payload'] === 'throw') {
        throw new RuntimeException('the text is unexpected');
    }
    file_put_contents("$dir/journal.log", json_encode(['handled' => $item]) . "\n", FILE_APPEND | LOCK_EX);
    $done[] = $item['id'];
}
echo json_encode(['done' => $done]);
